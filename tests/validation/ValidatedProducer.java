// Sends each input line's base64 values, and prints the indexes of those that were acknowledged or committed.
//   java ValidatedProducer.java BOOTSTRAP TOPIC IS_TRANSACTIONAL

import java.util.*;
import java.util.concurrent.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.serialization.ByteArraySerializer;

public class ValidatedProducer {
    public static void main(String[] args) {
        boolean isTransactional = Boolean.parseBoolean(args[2]);
        // A batch holds two or three records, so five batches are in flight.
        Map<String, Object> settings = new HashMap<>(Map.of("bootstrap.servers", args[0], "batch.size", 100, "linger.ms", 0));
        if (isTransactional) settings.put("transactional.id", args[1]);
        try (var producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer())) {
            if (isTransactional) producer.initTransactions();
            for (Scanner lines = new Scanner(System.in); lines.hasNextLine(); ) {
                String[] values = lines.nextLine().split(" ");
                Set<Integer> written = new ConcurrentSkipListSet<>();
                try {
                    if (isTransactional) producer.beginTransaction();
                    for (int next = 0; next < values.length; next++) {
                        int index = next;
                        producer.send(new ProducerRecord<>(args[1], Base64.getDecoder().decode(values[index])), (metadata, error) -> {
                            if (error == null) written.add(index);
                        });
                    }
                    if (isTransactional) producer.commitTransaction();
                    else producer.flush();
                    System.out.println(written);
                } catch (KafkaException refused) {
                    producer.abortTransaction();
                    System.out.println("[]");
                }
            }
        }
    }
}

import java.time.Duration;
import java.util.*;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.GroupNotEmptyException;
import org.apache.kafka.common.serialization.*;

/** Commits offsets in transactions, deletes a group, and reconnects to a replaced cluster. Run it with assertions enabled. */
public class NewestVersions {
    public static void main(String[] arguments) throws Exception {
        String address = arguments[0];
        try (Admin admin = Admin.create(Map.of("bootstrap.servers", address))) {
            admin.createTopics(List.of(new NewTopic("input", 1, (short) 1))).all().get();
            commitInTransactions(address, admin);
            admin.deleteConsumerGroups(List.of("copier")).all().get();
            assert admin.listGroups().all().get().isEmpty();
        }
        // Producers and consumers name the cluster that they expect; the admin client does not.
        Map<String, Object> settings = Map.of("bootstrap.servers", address, "reconnect.backoff.ms", 0, "reconnect.backoff.max.ms", 0);
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            producer.send(new ProducerRecord<>("input", "value")).get();
            System.out.println("replace the cluster");
            System.in.read();
            assert producer.send(new ProducerRecord<>("fresh", "value")).get().offset() == 0;
        }
    }

    static void commitInTransactions(String address, Admin admin) throws Exception {
        var partition = new TopicPartition("input", 0);
        Map<String, Object> producing = Map.of("bootstrap.servers", address, "transactional.id", "copier");
        Map<String, Object> consuming = Map.of(
            "bootstrap.servers", address, "group.id", "copier", "group.protocol", "consumer", "enable.auto.commit", false);
        try (var producer = new KafkaProducer<>(producing, new StringSerializer(), new StringSerializer());
             var consumer = new KafkaConsumer<>(consuming, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of("input"));
            while (consumer.assignment().isEmpty()) consumer.poll(Duration.ofMillis(100));
            producer.initTransactions();
            for (int offset = 1; offset <= 2; offset++) {
                producer.beginTransaction();
                producer.send(new ProducerRecord<>("input", "value"));
                producer.sendOffsetsToTransaction(Map.of(partition, new OffsetAndMetadata(offset)), consumer.groupMetadata());
                if (offset == 1) producer.commitTransaction(); else producer.abortTransaction();
                assert consumer.committed(Set.of(partition)).get(partition).offset() == 1;
            }
            try {
                admin.deleteConsumerGroups(List.of("copier")).all().get();
                throw new AssertionError("a group with a member was deleted");
            } catch (ExecutionException refused) {
                assert refused.getCause() instanceof GroupNotEmptyException : refused;
            }
        }
    }
}

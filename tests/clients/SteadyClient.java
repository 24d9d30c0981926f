import java.io.PrintStream;
import java.time.Duration;
import java.util.Arrays;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.ListConsumerGroupsOptions;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** The client that steady.py describes, with the Java client. */
public class SteadyClient {
    private static final PrintStream REPORT = System.out;

    public static void main(String[] arguments) throws InterruptedException {
        // Keeps the client's log out of the report.
        System.setOut(System.err);
        String role = arguments[0], topic = arguments[2], name = arguments[3];
        var settings = new HashMap<String, Object>(Map.of("bootstrap.servers", arguments[1]));
        Arrays.stream(arguments).skip(5).map(setting -> setting.split("=")).forEach(pair -> settings.put(pair[0], pair[1]));
        if (role.equals("produce") || role.equals("transact")) {
            if (role.equals("transact")) {
                settings.put("transactional.id", name);
            }
            produce(settings, topic, Arrays.stream(arguments[4].split(",")).map(Integer::valueOf).toList());
        }
        if (role.equals("admin")) {
            keepListing(Admin.create(settings), topic);
        }
        settings.put("group.id", name);
        if (role.equals("share")) {
            var consumer = new KafkaShareConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
            consumer.subscribe(List.of(topic));
            while (true) {
                report(consumer.poll(Duration.ofSeconds(1)));
            }
        }
        var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        String visited = System.getenv("VISITED");
        if (!visited.isEmpty()) {
            consumer.endOffsets(consumer.partitionsFor(visited).stream().map(one -> new TopicPartition(visited, one.partition())).toList());
        }
        consumer.subscribe(List.of(topic), new ConsumerRebalanceListener() {
            public void onPartitionsAssigned(Collection<TopicPartition> partitions) {}

            public void onPartitionsRevoked(Collection<TopicPartition> partitions) {
                REPORT.println("revoked");
            }
        });
        while (true) {
            report(consumer.poll(Duration.ofSeconds(1)));
        }
    }

    // Old clients have no other way to list groups.
    @SuppressWarnings({"deprecation", "removal"})
    private static void keepListing(Admin admin, String topic) throws InterruptedException {
        admin.describeTopics(List.of(topic));
        for (long number = 0; ; number++) {
            try {
                admin.listConsumerGroups(new ListConsumerGroupsOptions().timeoutMs(2000)).all().get();
                REPORT.println("record 0 " + number);
            } catch (ExecutionException error) {
                REPORT.println("error " + error.getCause().getClass().getSimpleName());
            }
            Thread.sleep(Long.parseLong(System.getenv("INTERVAL_MS")));
        }
    }

    private static void report(ConsumerRecords<String, String> records) {
        records.forEach(record -> REPORT.println("record " + record.partition() + " " + record.offset()));
    }

    private static void produce(Map<String, Object> settings, String topic, List<Integer> partitions) throws InterruptedException {
        boolean transacts = settings.containsKey("transactional.id");
        var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
        if (transacts) {
            producer.initTransactions();
        }
        for (long number = 0; ; number++) {
            var value = Long.toString(number);
            REPORT.println("sending");
            if (transacts) {
                producer.beginTransaction();
            }
            for (int partition : partitions) {
                producer.send(new ProducerRecord<>(topic, partition, null, value), (stored, error) -> {
                    if (error != null) {
                        REPORT.println("error " + error.getClass().getSimpleName());
                    } else if (!transacts) {
                        REPORT.println("record " + partition + " " + value);
                    }
                });
            }
            if (transacts) {
                producer.commitTransaction();
                partitions.forEach(partition -> REPORT.println("record " + partition + " " + value));
            }
            Thread.sleep(Long.parseLong(System.getenv("INTERVAL_MS")));
        }
    }
}

import java.time.Duration;
import java.time.Instant;
import java.util.*;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.*;
import org.apache.kafka.common.errors.RetriableException;
import org.apache.kafka.common.serialization.*;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;

/** Runs Kafka's Java clients in one JVM. Reads lines of COMMAND BOOTSTRAP ARGUMENT..., and answers each with one line. */
public class Driver {
    private static final Duration TIMEOUT = Duration.ofSeconds(60);
    private static KafkaStreams streams;

    public static void main(String[] arguments) {
        var answers = System.out;
        // The clients log to standard output.
        System.setOut(System.err);
        for (var lines = new Scanner(System.in); lines.hasNextLine(); ) {
            try {
                answers.println(run(lines.nextLine().split(" ")));
            } catch (Exception error) {
                error.printStackTrace();
                answers.println(error.toString().replace('\n', ' '));
            }
        }
    }

    private static String run(String[] words) throws Exception {
        var settings = new Properties();
        settings.put("bootstrap.servers", words[1]);
        switch (words[0]) {
            case "consume" -> {
                return Long.toString(consume(settings, words[2], words[3]));
            }
            case "produce" -> produce(settings, words[2]);
            case "transact" -> transact(settings, words[2]);
            case "delete-records", "add-partitions", "write-marker" -> alter(settings, words[0], words[2]);
            case "raise-epoch" -> raiseEpoch(settings, new TopicPartition(words[2], 0), Integer.parseInt(words[3]));
            case "start-streams" -> startStreams(settings, words[2]);
            case "stop-streams" -> streams.close();
            default -> throw new IllegalArgumentException("unknown command " + words[0]);
        }
        return "done";
    }

    /** Reads one record as a group member, commits with the record's leader epoch, and returns the record's offset. */
    private static long consume(Properties settings, String topic, String group) {
        settings.putAll(Map.of("group.id", group, "auto.offset.reset", "earliest", "max.poll.records", 1));
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(topic));
            long offset = consumer.poll(TIMEOUT).iterator().next().offset();
            consumer.commitSync();
            return offset;
        }
    }

    private static void produce(Properties settings, String topic) throws Exception {
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            producer.send(new ProducerRecord<>(topic, "0")).get();
        }
    }

    /** If the record is refused, the abort must still complete, or the transactional id would be blocked. */
    private static void transact(Properties settings, String topic) throws Exception {
        settings.put("transactional.id", "java");
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            producer.initTransactions();
            producer.beginTransaction();
            try {
                producer.send(new ProducerRecord<>(topic, "0")).get();
            } catch (ExecutionException refusal) {
                producer.abortTransaction();
                throw refusal;
            }
            producer.commitTransaction();
        }
    }

    private static void alter(Properties settings, String change, String topic) throws Exception {
        var partition = new TopicPartition(topic, 0);
        try (var admin = Admin.create(settings)) {
            var result = switch (change) {
                case "delete-records" -> admin.deleteRecords(Map.of(partition, RecordsToDelete.beforeOffset(1))).all();
                case "add-partitions" -> admin.createPartitions(Map.of(topic, NewPartitions.increaseTo(10))).all();
                default -> admin.abortTransaction(new AbortTransactionSpec(partition, 0, (short) 0, 0)).all();
            };
            result.get();
        }
    }

    /** Moves the leadership around brokers 1 to 3, because each election raises the leader epoch. */
    private static void raiseEpoch(Properties settings, TopicPartition partition, int wanted) throws Exception {
        var replicas = new ArrayList<>(List.of(1, 2, 3));
        var deadline = Instant.now().plus(TIMEOUT);
        try (var admin = Admin.create(settings)) {
            for (int elections = 0; elections < wanted; ) {
                Collections.rotate(replicas, 1);
                admin.alterPartitionReassignments(Map.of(partition, Optional.of(new NewPartitionReassignment(replicas)))).all().get();
                var error = admin.electLeaders(ElectionType.PREFERRED, Set.of(partition)).partitions().get().get(partition);
                if (error.isEmpty()) {
                    elections++;
                } else if (!(error.get() instanceof RetriableException) || Instant.now().isAfter(deadline)) {
                    throw new ExecutionException(error.get());
                }
            }
        }
    }

    /** Writes an invoice for each order, and counts the orders through a repartition topic and a state store. */
    private static void startStreams(Properties settings, String stateDirectory) {
        settings.putAll(Map.of(
            "application.id", "invoicing",
            "processing.guarantee", "exactly_once_v2",
            "commit.interval.ms", 2000,
            "transaction.timeout.ms", (int) TIMEOUT.toMillis(),
            "state.dir", stateDirectory,
            "statestore.cache.max.bytes", 0,
            "repartition.purge.interval.ms", 200,
            "default.key.serde", Serdes.StringSerde.class,
            "default.value.serde", Serdes.StringSerde.class));
        var builder = new StreamsBuilder();
        var orders = builder.<String, String>stream("orders");
        orders.to("invoices");
        orders.groupBy((key, order) -> "all").count().toStream().mapValues(count -> count.toString()).to("order-count");
        streams = new KafkaStreams(builder.build(), settings);
        streams.start();
    }
}

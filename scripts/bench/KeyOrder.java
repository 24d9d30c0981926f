import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.concurrent.atomic.AtomicIntegerArray;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * Measures how fast a group of slow consumers works through a backlog with random keys. Takes commands as Queues.java
 * does.
 */
public class KeyOrder {
    private static final int KEYS = 1000;
    private static final int CONSUMERS = 50;
    /** Lasts 80 s at the highest possible rate. */
    private static final int BACKLOG = 400_000;
    private static final Duration WORK = Duration.ofMillis(10);
    private static final Duration POLL = Duration.ofMillis(500);
    private static final Duration JOIN_MAX = Duration.ofSeconds(120);

    private static String bootstrap;
    private static String topic;

    /** Each value is the record's number within its key. This array has the number that each key expects next. */
    private final AtomicIntegerArray expected = new AtomicIntegerArray(KEYS);
    private final AtomicLong processed = new AtomicLong();
    private final AtomicLong disorders = new AtomicLong();
    private volatile boolean closing;

    public static void main(String[] arguments) throws Exception {
        var answers = System.out;
        System.setOut(System.err);
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> fail(error));
        var commands = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = commands.readLine()) != null; ) {
            var words = line.split(" ");
            answers.println(switch (words[0]) {
                case "fill" -> {
                    bootstrap = words[1];
                    topic = words[2];
                    yield fill();
                }
                case "work" -> new KeyOrder()
                    .measure(words[1], words[2].equals("share"), Integer.parseInt(words[3]), Integer.parseInt(words[4]));
                default -> throw new IllegalArgumentException(line);
            });
        }
        System.exit(0);
    }

    private static String fill() {
        Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap, "linger.ms", 100);
        var numbers = new int[KEYS];
        var random = new Random(1);
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            for (int record = 0; record < BACKLOG; record++) {
                int key = random.nextInt(KEYS);
                var number = Integer.toString(numbers[key]++);
                var value = "0".repeat(100 - number.length()) + number;
                producer.send(new ProducerRecord<>(topic, Integer.toString(key), value), (metadata, error) -> {
                    if (error != null) {
                        fail(error);
                    }
                });
            }
        }
        return "";
    }

    /** Answers with the records per second, and the number of records that overtook an earlier record of their key. */
    private String measure(String group, boolean isShared, int pollRecords, int seconds) throws Exception {
        var settings = new HashMap<String, Object>(
            Map.of("bootstrap.servers", bootstrap, "group.id", group, "max.poll.records", pollRecords));
        settings.put(isShared ? "share.acquire.mode" : "auto.offset.reset", isShared ? "record_limit" : "earliest");
        var threads = new ArrayList<Thread>();
        for (int number = 0; number < CONSUMERS; number++) {
            var thread = new Thread(isShared ? () -> share(settings) : () -> consume(settings));
            threads.add(thread);
            thread.start();
        }
        awaitMembers(group, isShared);
        // The first members have taken all the records that they could get, and need some seconds to process them.
        Thread.sleep(seconds * 1000L);
        long before = processed.get();
        long start = System.nanoTime();
        Thread.sleep(seconds * 1000L);
        long after = processed.get();
        var answer = (after - before) * 1e9 / (System.nanoTime() - start) + " " + disorders.get();
        closing = true;
        for (var thread : threads) {
            thread.join();
        }
        if (after > BACKLOG - 10_000) {
            throw new IllegalStateException("the backlog ran out");
        }
        return answer;
    }

    private void awaitMembers(String group, boolean isShared) throws Exception {
        long end = System.nanoTime() + JOIN_MAX.toNanos();
        try (var admin = Admin.create(Map.of("bootstrap.servers", bootstrap))) {
            // The group exists once it has processed a record.
            while (processed.get() == 0 || members(admin, group, isShared) < CONSUMERS) {
                if (System.nanoTime() > end) {
                    throw new IllegalStateException("timed out waiting for the members");
                }
                Thread.sleep(200);
            }
        }
    }

    private static int members(Admin admin, String group, boolean isShared) throws Exception {
        return isShared
            ? admin.describeShareGroups(List.of(group)).all().get().get(group).members().size()
            : admin.describeConsumerGroups(List.of(group)).all().get().get(group).members().size();
    }

    /** Each poll implicitly accepts the records of the previous one. */
    private void share(Map<String, Object> settings) {
        try (var consumer = new KafkaShareConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(topic));
            while (!closing) {
                process(consumer.poll(POLL));
            }
        }
    }

    private void consume(Map<String, Object> settings) {
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(topic));
            while (!closing) {
                process(consumer.poll(POLL));
            }
        }
    }

    private void process(ConsumerRecords<String, String> records) {
        for (var record : records) {
            if (closing) {
                return;
            }
            int key = Integer.parseInt(record.key());
            int number = Integer.parseInt(record.value());
            if (number > expected.get(key)) {
                disorders.incrementAndGet();
            }
            long end = System.nanoTime() + WORK.toNanos();
            while (System.nanoTime() < end) {
                LockSupport.parkNanos(end - System.nanoTime());
            }
            expected.accumulateAndGet(key, number + 1, Math::max);
            processed.incrementAndGet();
        }
    }

    private static void fail(Throwable error) {
        error.printStackTrace();
        Runtime.getRuntime().halt(1);
    }
}

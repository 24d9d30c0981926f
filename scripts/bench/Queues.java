import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Queue;
import java.util.concurrent.Callable;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.LockSupport;
import java.util.function.BooleanSupplier;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * Measures one share group after another in a JVM that stays warm. Reads one command per line, and answers each with a
 * line of numbers. Any error ends the process.
 */
public class Queues {
    private static final int RECORD_BYTES = 100;
    private static final long SECOND = 1_000_000_000L;
    private static final long SEND_INTERVAL = SECOND / 1000;
    private static final long TIMEOUT = 120 * SECOND;

    /** Both times are from System.nanoTime. */
    private record Delivery(long sent, long received) {}

    private final String bootstrap;
    /** The name of both the topic and the group. */
    private final String name;
    private final KafkaProducer<byte[], byte[]> producer;
    private final List<Thread> consumers = new ArrayList<>();
    private final Queue<Delivery> deliveries = new ConcurrentLinkedQueue<>();
    private final AtomicLong firstDeliveries = new AtomicLong();
    private final AtomicLong latestSendDelivered = new AtomicLong(Long.MIN_VALUE);
    private volatile CountDownLatch pause = new CountDownLatch(0);
    private volatile boolean closing;
    private long produced;

    public static void main(String[] arguments) throws Exception {
        var answers = System.out;
        // Keeps the client's log out of the answers.
        System.setOut(System.err);
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> fail(error));
        var commands = new BufferedReader(new InputStreamReader(System.in));
        Queues group = null;
        for (String line; (line = commands.readLine()) != null; ) {
            var words = line.split(" ");
            answers.println(switch (words[0]) {
                case "join" -> {
                    group = new Queues(words[1], words[2]);
                    yield group.join(Integer.parseInt(words[3]), Integer.parseInt(words[4]));
                }
                case "latency" -> group.latency(Integer.parseInt(words[1]));
                case "fill" -> group.fill(Integer.parseInt(words[1]));
                case "drain" -> group.drain();
                case "kill" -> group.kill(Long.parseLong(words[1]));
                case "leave" -> group.leave();
                default -> throw new IllegalArgumentException(line);
            });
        }
        System.exit(0);
    }

    private Queues(String bootstrap, String name) {
        this.bootstrap = bootstrap;
        this.name = name;
        producer = producer(0);
    }

    /** Waits until every consumer is assigned the partition, and answers with the partition's leader. */
    private String join(int count, int backoffMs) throws Exception {
        var settings = settings(backoffMs);
        settings.put("group.id", name);
        for (int number = 0; number < count; number++) {
            var thread = new Thread(() -> consume(settings));
            consumers.add(thread);
            thread.start();
        }
        send(producer, 0);
        awaitDeliveries();
        try (var admin = Admin.create(settings(0))) {
            await("the assignment", 200, () -> admin.describeShareGroups(List.of(name)).all().get().get(name).members()
                .stream().filter(member -> !member.assignment().topicPartitions().isEmpty()).count() == count);
            // The consumers open their share sessions.
            latency(1);
            var topic = admin.describeTopics(List.of(name)).allTopicNames().get().get(name);
            return topic.partitions().get(0).leader().idString();
        }
    }

    /** Answers with the median and the 99th percentile of the time from send to delivery, in milliseconds. */
    private String latency(int seconds) throws Exception {
        deliveries.clear();
        sendFor(seconds);
        awaitDeliveries();
        var times = deliveries.stream().mapToLong(delivery -> delivery.received - delivery.sent).sorted().toArray();
        return times[times.length / 2] / 1e6 + " " + times[times.length * 99 / 100] / 1e6;
    }

    /** Pauses the consumers and writes a backlog. The linger gives both systems the same, full batches. */
    private String fill(int records) {
        pause = new CountDownLatch(1);
        try (var bulk = producer(100)) {
            for (int number = 0; number < records; number++) {
                send(bulk, 0);
            }
        }
        return "";
    }

    /** Resumes the consumers, and answers with the records per second until the backlog is delivered. */
    private String drain() throws Exception {
        long backlog = produced - firstDeliveries.get();
        long start = System.nanoTime();
        pause.countDown();
        awaitDeliveries();
        return Long.toString(backlog * SECOND / (System.nanoTime() - start));
    }

    /** Kills a process under load, and answers with the longest interval between two deliveries, in milliseconds. */
    private String kill(long pid) {
        var leader = ProcessHandle.of(pid).orElseThrow();
        deliveries.clear();
        sendFor(1);
        long killed = System.nanoTime();
        if (!leader.destroyForcibly()) {
            throw new IllegalStateException("cannot kill process " + pid);
        }
        sendUntil(() -> latestSendDelivered.get() > killed + SECOND);
        var times = deliveries.stream().mapToLong(Delivery::received).sorted().toArray();
        long gap = 0;
        for (int index = 1; index < times.length; index++) {
            if (times[index] > killed) {
                gap = Math.max(gap, times[index] - times[index - 1]);
            }
        }
        return Double.toString(gap / 1e6);
    }

    private String leave() throws InterruptedException {
        closing = true;
        producer.close();
        for (var consumer : consumers) {
            consumer.join();
        }
        return "";
    }

    /** Each poll implicitly accepts the records of the previous one. */
    private void consume(Map<String, Object> settings) {
        var bytes = new ByteArrayDeserializer();
        try (var consumer = new KafkaShareConsumer<>(settings, bytes, bytes)) {
            consumer.subscribe(List.of(name));
            while (!closing) {
                pause.await();
                var records = consumer.poll(Duration.ofMillis(500));
                long now = System.nanoTime();
                int first = 0;
                for (var record : records) {
                    first += record.deliveryCount().orElseThrow() == 1 ? 1 : 0;
                    long sent = ByteBuffer.wrap(record.value()).getLong();
                    if (sent != 0) {
                        deliveries.add(new Delivery(sent, now));
                        latestSendDelivered.accumulateAndGet(sent, Math::max);
                    }
                }
                firstDeliveries.addAndGet(first);
            }
            // The default would allow 30 s to close a session with a killed broker.
            consumer.close(Duration.ofSeconds(2));
        } catch (InterruptedException error) {
            fail(error);
        }
    }

    private void sendFor(int seconds) {
        long end = System.nanoTime() + seconds * SECOND;
        sendUntil(() -> System.nanoTime() > end);
    }

    private void sendUntil(BooleanSupplier done) {
        long start = System.nanoTime();
        for (long due = start; !done.getAsBoolean(); due += SEND_INTERVAL) {
            if (due - start > TIMEOUT) {
                throw new IllegalStateException("deliveries did not resume");
            }
            LockSupport.parkNanos(due - System.nanoTime());
            send(producer, System.nanoTime());
        }
    }

    /** The consumers do not time a record whose send time is 0. */
    private void send(KafkaProducer<byte[], byte[]> sender, long sendTime) {
        var value = ByteBuffer.allocate(RECORD_BYTES).putLong(sendTime).array();
        sender.send(new ProducerRecord<>(name, value), (metadata, error) -> {
            if (error != null) {
                fail(error);
            }
        });
        produced++;
    }

    /** The short backoff keeps the producer's recovery from hiding that of the consumers. */
    private KafkaProducer<byte[], byte[]> producer(int lingerMs) {
        var settings = settings(10);
        settings.put("linger.ms", lingerMs);
        return new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer());
    }

    /** A backoff of 0 keeps the client's defaults. */
    private Map<String, Object> settings(int backoffMs) {
        var settings = new HashMap<String, Object>(Map.of("bootstrap.servers", bootstrap));
        if (backoffMs > 0) {
            settings.put("retry.backoff.ms", backoffMs);
            settings.put("retry.backoff.max.ms", backoffMs);
        }
        return settings;
    }

    private void awaitDeliveries() throws Exception {
        await("all records to be delivered", 5, () -> firstDeliveries.get() >= produced);
    }

    private static void await(String event, long intervalMs, Callable<Boolean> reached) throws Exception {
        for (long start = System.nanoTime(); !reached.call(); Thread.sleep(intervalMs)) {
            if (System.nanoTime() - start > TIMEOUT) {
                throw new IllegalStateException("timed out waiting for " + event);
            }
        }
    }

    private static void fail(Throwable error) {
        error.printStackTrace();
        Runtime.getRuntime().halt(1);
    }
}

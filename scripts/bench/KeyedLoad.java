import java.time.Duration;
import java.util.List;
import java.util.Properties;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.atomic.AtomicLongArray;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;
import org.apache.kafka.common.serialization.ByteBufferDeserializer;
import org.apache.kafka.common.serialization.LongSerializer;
import org.apache.kafka.common.utils.Utils;

/**
 * Runs producers with random keys and a consumer group, all with their default settings, until it is killed.
 *
 * <p>The arguments are BOOTSTRAP TOPIC BYTES RATE PRODUCERS [PROPERTIES]; a rate of 0 is full speed. Each second, a
 * line counts the newly consumed records, and lists their end-to-end latencies as MILLISECONDS:COUNT.
 */
public class KeyedLoad {
    private static final int CONSUMERS = 2;
    private static final int LATENCY_MAX_MS = 60_000;

    private static final Properties settings = new Properties();
    private static final CountDownLatch assigned = new CountDownLatch(CONSUMERS);
    private static final AtomicLongArray latencies = new AtomicLongArray(LATENCY_MAX_MS + 1);

    public static void main(String[] arguments) throws Exception {
        var reports = System.out;
        System.setOut(System.err);
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> fail(error));
        if (arguments.length > 5) {
            settings.putAll(Utils.loadProps(arguments[5]));
        }
        var topic = arguments[1];
        settings.put("bootstrap.servers", arguments[0]);
        settings.put("group.id", topic);
        for (int number = 0; number < CONSUMERS; number++) {
            new Thread(() -> consume(topic)).start();
        }
        assigned.await();
        var value = new byte[Integer.parseInt(arguments[2])];
        int producers = Integer.parseInt(arguments[4]);
        for (int number = 0; number < producers; number++) {
            new Thread(() -> produce(topic, value, Double.parseDouble(arguments[3]) / producers)).start();
        }
        while (!reports.checkError()) {
            Thread.sleep(1000);
            reports.println(takeReport());
        }
        System.exit(0);
    }

    private static void produce(String topic, byte[] value, double rate) {
        var producer = new KafkaProducer<>(settings, new LongSerializer(), new ByteArraySerializer());
        for (long due = System.nanoTime(); ; ) {
            if (rate > 0) {
                long now = System.nanoTime();
                // The backlog of a cold JVM is dropped, because catching up would raise the measured rate.
                due = Math.max(due + (long) (1e9 / rate), now - 1_000_000_000);
                LockSupport.parkNanos(due > now ? Math.max(due - now, 1_000_000) : 0);
            }
            producer.send(new ProducerRecord<>(topic, ThreadLocalRandom.current().nextLong(), value), (sent, error) -> {
                if (error != null) {
                    fail(error);
                }
            });
        }
    }

    private static void consume(String topic) {
        var consumer = new KafkaConsumer<>(settings, new ByteBufferDeserializer(), new ByteBufferDeserializer());
        consumer.subscribe(List.of(topic));
        while (consumer.assignment().isEmpty()) {
            consumer.poll(Duration.ofMillis(100));
        }
        assigned.countDown();
        while (true) {
            var records = consumer.poll(Duration.ofSeconds(1));
            long now = System.currentTimeMillis();
            for (var record : records) {
                latencies.incrementAndGet((int) Math.max(0, Math.min(now - record.timestamp(), LATENCY_MAX_MS)));
            }
        }
    }

    private static String takeReport() {
        var counts = new StringBuilder();
        long total = 0;
        for (int latency = 0; latency <= LATENCY_MAX_MS; latency++) {
            long count = latencies.getAndSet(latency, 0);
            if (count > 0) {
                total += count;
                counts.append(' ').append(latency).append(':').append(count);
            }
        }
        return total + " records consumed," + counts;
    }

    private static void fail(Throwable error) {
        error.printStackTrace();
        Runtime.getRuntime().halt(1);
    }
}

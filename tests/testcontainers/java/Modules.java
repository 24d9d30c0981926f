import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.function.Function;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.testcontainers.containers.GenericContainer;
import org.testcontainers.kafka.ConfluentKafkaContainer;
import org.testcontainers.kafka.KafkaContainer;
import org.testcontainers.utility.DockerImageName;

/** Testcontainers for Java starts the image with each of its Kafka classes. */
public class Modules {
    @SuppressWarnings("deprecation")
    public static void main(String[] arguments) throws Exception {
        var image = DockerImageName.parse(System.getenv("IMAGE"));
        var apache = image.asCompatibleSubstituteFor("apache/kafka");
        var confluent = image.asCompatibleSubstituteFor("confluentinc/cp-kafka");
        check("KafkaContainer", new KafkaContainer(apache), kafka -> kafka.getBootstrapServers());
        check("ConfluentKafkaContainer", new ConfluentKafkaContainer(confluent), kafka -> kafka.getBootstrapServers());
        check("the deprecated class with ZooKeeper", new org.testcontainers.containers.KafkaContainer(confluent),
                kafka -> kafka.getBootstrapServers());
        check("the deprecated class with KRaft", new org.testcontainers.containers.KafkaContainer(confluent).withKraft(),
                kafka -> kafka.getBootstrapServers());
    }

    static <C extends GenericContainer<C>> void check(String name, C container, Function<C, String> bootstrap) throws Exception {
        try (container) {
            container.start();
            writeAndRead(bootstrap.apply(container));
        }
        System.out.println(name + ": passed");
    }

    static void writeAndRead(String bootstrap) throws Exception {
        Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap, "group.id", "readers", "auto.offset.reset", "earliest");
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
                var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            producer.send(new ProducerRecord<>("orders", "hello")).get();
            consumer.subscribe(List.of("orders"));
            var values = new ArrayList<String>();
            consumer.poll(Duration.ofSeconds(60)).forEach(record -> values.add(record.value()));
            if (!values.equals(List.of("hello"))) {
                throw new AssertionError("expected [hello], read " + values);
            }
        }
    }
}

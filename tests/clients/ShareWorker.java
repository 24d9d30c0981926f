import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.stream.Collectors;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;

/** The worker that share_workers.py describes, with the Java client. */
public class ShareWorker {
    public static void main(String[] arguments) {
        Map<String, Object> settings = Map.of(
            "bootstrap.servers", arguments[0], "group.id", arguments[1], "share.acknowledgement.mode", "explicit");
        var report = System.out;
        // Keeps the client's log out of the report.
        System.setOut(System.err);
        try (var consumer = new KafkaShareConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(arguments[1]));
            while (true) {
                var records = consumer.poll(Duration.ofSeconds(1));
                var receipt = new StringBuilder("received " + System.currentTimeMillis());
                records.forEach(record -> receipt.append(" " + record.value() + ":" + record.deliveryCount().orElseThrow()));
                report.println(receipt);
                for (var record : records) {
                    consumer.acknowledge(record, fails(record) ? AcknowledgeType.RELEASE : AcknowledgeType.ACCEPT);
                }
                var confirmed = consumer.commitSync().entrySet().stream()
                    .filter(result -> result.getValue().isEmpty())
                    .map(result -> result.getKey().partition())
                    .collect(Collectors.toSet());
                for (var record : records) {
                    var accepted = confirmed.contains(record.partition()) ? "confirmed" : "unconfirmed";
                    var outcome = fails(record) ? "released" : accepted;
                    report.println(record.value() + " " + record.deliveryCount().orElseThrow() + " " + outcome);
                }
            }
        }
    }

    private static boolean fails(ConsumerRecord<String, String> record) {
        return record.value().endsWith("0") && record.deliveryCount().orElseThrow() == 1;
    }
}

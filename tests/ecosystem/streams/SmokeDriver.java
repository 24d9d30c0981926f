import java.io.FileReader;
import java.time.Duration;
import java.util.Properties;
import org.apache.kafka.streams.tests.SmokeTestDriver;

/**
 * Does what `StreamsSmokeTest FILE run` does, but repeats a verification that began too early. Kafka's driver reads each
 * end offset twice, and fails if the application has written a record in between.
 */
public class SmokeDriver {
    static final int KEYS = 20, RECORDS_PER_KEY = 1000;

    public static void main(String[] arguments) throws Exception {
        Properties settings = new Properties();
        try (FileReader file = new FileReader(arguments[0])) {
            settings.load(file);
        }
        String bootstrap = settings.getProperty("bootstrap.servers");
        var written = SmokeTestDriver.generate(bootstrap, KEYS, RECORDS_PER_KEY, Duration.ofSeconds(90));
        while (SmokeTestDriver.verify(bootstrap, written, RECORDS_PER_KEY, true).result().contains("larger than topic endOffset")) {
            Thread.sleep(1000);
        }
    }
}

package kafka.security.minikdc;

import java.io.File;
import java.util.Properties;

/** Takes the place of Kafka's Kerberos server, whose libraries every SASL test would otherwise need. */
public class MiniKdc {
    public MiniKdc(Properties settings, File folder) {
        throw new AssertionError("Klamm has no Kerberos");
    }

    public static Properties createConfig() {
        return new Properties();
    }
}

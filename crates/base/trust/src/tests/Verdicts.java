import java.io.InputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.KeyStore;
import java.security.cert.CertificateException;
import java.security.cert.CertificateFactory;
import java.security.cert.X509Certificate;
import java.util.ArrayList;
import java.util.List;
import javax.net.ssl.TrustManagerFactory;
import javax.net.ssl.X509TrustManager;

/**
 * Prints whether the trust manager that Kafka uses accepts each chain for a server and for a client. Each argument is a file
 * of DER certificates: the trusted one, and then the chain.
 */
public class Verdicts {
    public static void main(String[] files) throws Exception {
        for (String file : files) {
            System.out.println(accepts(file, "server") + " " + accepts(file, "client"));
        }
    }

    static boolean accepts(String file, String role) throws Exception {
        try (InputStream input = Files.newInputStream(Path.of(file))) {
            List<X509Certificate> certificates = new ArrayList<>();
            while (input.available() > 0) {
                certificates.add((X509Certificate) CertificateFactory.getInstance("X.509").generateCertificate(input));
            }
            KeyStore store = KeyStore.getInstance("JKS");
            store.load(null, null);
            store.setCertificateEntry("trusted", certificates.remove(0));
            TrustManagerFactory factory = TrustManagerFactory.getInstance("PKIX");
            factory.init(store);
            X509TrustManager manager = (X509TrustManager) factory.getTrustManagers()[0];
            X509Certificate[] chain = certificates.toArray(new X509Certificate[0]);
            if (role.equals("server")) {
                manager.checkServerTrusted(chain, "ECDHE_ECDSA");
            } else {
                manager.checkClientTrusted(chain, "EC");
            }
            return true;
        } catch (CertificateException refusal) {
            return false;
        }
    }
}

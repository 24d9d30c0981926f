import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HexFormat;
import javax.security.auth.x500.X500Principal;

/** Prints the name that Kafka gives each subject, or "refused". The files have a subject on each line. Both are in hexadecimal. */
public class Names {
    public static void main(String[] files) throws Exception {
        for (String file : files) {
            for (String subject : Files.readAllLines(Path.of(file))) {
                System.out.println(name(HexFormat.of().parseHex(subject)));
            }
        }
    }

    static String name(byte[] subject) {
        try {
            return HexFormat.of().formatHex(new X500Principal(subject).getName().getBytes(StandardCharsets.UTF_8));
        } catch (IllegalArgumentException refusal) {
            return "refused";
        }
    }
}

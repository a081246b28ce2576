import java.nio.file.Files;
import java.nio.file.Path;
import org.jose4j.jwk.JsonWebKey.OutputControlLevel;
import org.jose4j.jwk.RsaJwkGenerator;

/**
 * Writes the RSA keys of {@link Issuer} to the folder in its argument. They are kept between runs, because the search for their
 * primes takes seconds of a processor.
 */
public final class RsaKeys {
    public static void main(String[] arguments) throws Exception {
        for (String name : new String[] {"client.json", "issuer.json"}) {
            String key = RsaJwkGenerator.generateJwk(2048).toJson(OutputControlLevel.INCLUDE_PRIVATE);
            Files.writeString(Path.of(arguments[0], name), key);
        }
    }
}

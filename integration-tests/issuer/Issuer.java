import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpsConfigurator;
import com.sun.net.httpserver.HttpsServer;
import java.io.IOException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.nio.charset.StandardCharsets;
import java.util.Base64;
import java.util.List;
import java.util.Scanner;
import java.util.UUID;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.Executors;
import javax.net.ssl.SSLContext;
import org.jose4j.jwk.EcJwkGenerator;
import org.jose4j.jwk.JsonWebKeySet;
import org.jose4j.jwk.OkpJwkGenerator;
import org.jose4j.jwk.PublicJsonWebKey;
import org.jose4j.jwk.RsaJwkGenerator;
import org.jose4j.jws.JsonWebSignature;
import org.jose4j.jwt.JwtClaims;
import org.jose4j.jwt.NumericDate;
import org.jose4j.keys.EllipticCurves;
import org.jose4j.lang.JoseException;

/**
 * A service for tokens and keys on the loopback interface, with the library that Kafka validates tokens with.
 *
 * <p>The secret of each client is its id with "-secret". The scope selects the algorithm, or "rotating" a new key for each
 * token. After a path on standard input, requests for it get no answer any more.
 */
public final class Issuer {
    private static final int LIFETIME_SECONDS = 8;
    private static final List<PublicJsonWebKey> KEYS = new CopyOnWriteArrayList<>();
    private static final List<String> SILENT = new CopyOnWriteArrayList<>();

    public static void main(String[] arguments) throws Exception {
        publish(RsaJwkGenerator.generateJwk(2048));
        publish(EcJwkGenerator.generateJwk(EllipticCurves.P256));
        publish(EcJwkGenerator.generateJwk(EllipticCurves.P384));
        publish(OkpJwkGenerator.generateJwk("Ed25519"));
        var address = new InetSocketAddress(InetAddress.getLoopbackAddress(), Integer.parseInt(arguments[0]));
        var server = HttpsServer.create(address, 0);
        server.setHttpsConfigurator(new HttpsConfigurator(SSLContext.getDefault()));
        server.setExecutor(Executors.newCachedThreadPool());
        server.createContext("/keys", exchange -> answer(exchange, 200, new JsonWebKeySet(KEYS).toJson()));
        server.createContext("/token", Issuer::grant);
        server.start();
        System.out.println("ready");
        new Scanner(System.in).forEachRemaining(path -> {
            SILENT.add(path);
            System.out.println("silent " + path);
        });
        System.exit(0);
    }

    private static PublicJsonWebKey publish(PublicJsonWebKey key) {
        key.setKeyId(UUID.randomUUID().toString());
        KEYS.add(key);
        return key;
    }

    private static void grant(HttpExchange exchange) throws IOException {
        String basic = exchange.getRequestHeaders().getFirst("Authorization").substring("Basic ".length());
        String[] account = new String(Base64.getDecoder().decode(basic), StandardCharsets.UTF_8).split(":");
        String form = new String(exchange.getRequestBody().readAllBytes(), StandardCharsets.UTF_8);
        if (!account[1].equals(account[0] + "-secret") || !form.contains("grant_type=client_credentials")) {
            answer(exchange, 401, "{\"error\":\"invalid_client\"}");
            return;
        }
        try {
            String token = token(account[0], form.replaceAll(".*scope=(\\w+).*", "$1"));
            System.out.println("token " + account[0] + " " + token);
            answer(exchange, 200, "{\"access_token\":\"" + token + "\"}");
        } catch (JoseException error) {
            throw new IOException(error);
        }
    }

    private static String token(String client, String scope) throws JoseException {
        var claims = new JwtClaims();
        claims.setSubject(client);
        claims.setAudience(client.equals("stranger") ? "another service" : "kafka");
        claims.setIssuedAtToNow();
        claims.setExpirationTime(NumericDate.fromSeconds(NumericDate.now().getValue() + LIFETIME_SECONDS));
        boolean rotates = scope.equals("rotating");
        var key = rotates
                ? publish(EcJwkGenerator.generateJwk(EllipticCurves.P256))
                : KEYS.get(1 + List.of("ES256", "ES384", "EdDSA").indexOf(scope));
        var signature = new JsonWebSignature();
        signature.setPayload(claims.toJson());
        signature.setKey(key.getPrivateKey());
        signature.setKeyIdHeaderValue(key.getKeyId());
        signature.setAlgorithmHeaderValue(rotates ? "ES256" : scope);
        return signature.getCompactSerialization();
    }

    private static void answer(HttpExchange exchange, int status, String body) throws IOException {
        if (!SILENT.contains(exchange.getRequestURI().getPath())) {
            exchange.sendResponseHeaders(status, 0);
            exchange.getResponseBody().write(body.getBytes(StandardCharsets.UTF_8));
            exchange.close();
        }
    }
}

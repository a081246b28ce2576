import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpsConfigurator;
import com.sun.net.httpserver.HttpsServer;
import java.io.IOException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.URLDecoder;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Base64;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Scanner;
import java.util.UUID;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.Executors;
import javax.net.ssl.SSLContext;
import org.jose4j.jwk.EcJwkGenerator;
import org.jose4j.jwk.JsonWebKeySet;
import org.jose4j.jwk.OkpJwkGenerator;
import org.jose4j.jwk.PublicJsonWebKey;
import org.jose4j.jws.JsonWebSignature;
import org.jose4j.jwt.JwtClaims;
import org.jose4j.jwt.NumericDate;
import org.jose4j.jwt.consumer.InvalidJwtException;
import org.jose4j.jwt.consumer.JwtConsumerBuilder;
import org.jose4j.keys.EllipticCurves;
import org.jose4j.lang.JoseException;

/**
 * A service for tokens and keys on the loopback interface, with the library that Kafka validates tokens with.
 *
 * <p>The secret of each client is its id with "-secret". Instead, a client may sign an assertion for the audience "issuer" with
 * RS256.pem or ES256.pem, which the service writes to the folder in its second argument. The scope selects the algorithm, or
 * "rotating" a new key for each token. The service listens after a first line on standard input. Each further line is a path
 * whose requests get no answer any more. The third argument is the folder that {@link RsaKeys} has filled.
 */
public final class Issuer {
    private static final int LIFETIME_SECONDS = 8;
    private static final List<PublicJsonWebKey> KEYS = new CopyOnWriteArrayList<>();
    private static final List<String> SILENT = new CopyOnWriteArrayList<>();
    private static final Map<String, PublicJsonWebKey> CLIENT_KEYS = new HashMap<>();

    public static void main(String[] arguments) throws Exception {
        CLIENT_KEYS.put("RS256", read(Path.of(arguments[2], "client.json")));
        CLIENT_KEYS.put("ES256", EcJwkGenerator.generateJwk(EllipticCurves.P256));
        for (var entry : CLIENT_KEYS.entrySet()) {
            String key = Base64.getMimeEncoder().encodeToString(entry.getValue().getPrivateKey().getEncoded());
            String pem = "-----BEGIN PRIVATE KEY-----\n" + key + "\n-----END PRIVATE KEY-----\n";
            Files.writeString(Path.of(arguments[1], entry.getKey() + ".pem"), pem);
        }
        publish(read(Path.of(arguments[2], "issuer.json")));
        publish(EcJwkGenerator.generateJwk(EllipticCurves.P256));
        publish(EcJwkGenerator.generateJwk(EllipticCurves.P384));
        publish(OkpJwkGenerator.generateJwk("Ed25519"));
        var configurator = new HttpsConfigurator(SSLContext.getDefault());
        var input = new Scanner(System.in);
        System.out.println("prepared");
        input.nextLine();
        var address = new InetSocketAddress(InetAddress.getLoopbackAddress(), Integer.parseInt(arguments[0]));
        var server = HttpsServer.create(address, 0);
        server.setHttpsConfigurator(configurator);
        server.setExecutor(Executors.newCachedThreadPool());
        server.createContext("/keys", exchange -> answer(exchange, 200, new JsonWebKeySet(KEYS).toJson()));
        server.createContext("/token", Issuer::grant);
        server.start();
        System.out.println("ready");
        input.forEachRemaining(path -> {
            SILENT.add(path);
            System.out.println("silent " + path);
        });
        System.exit(0);
    }

    private static PublicJsonWebKey read(Path file) throws IOException, JoseException {
        return PublicJsonWebKey.Factory.newPublicJwk(Files.readString(file));
    }

    private static PublicJsonWebKey publish(PublicJsonWebKey key) {
        key.setKeyId(UUID.randomUUID().toString());
        KEYS.add(key);
        return key;
    }

    private static void grant(HttpExchange exchange) throws IOException {
        Map<String, String> form = new HashMap<>();
        for (String field : new String(exchange.getRequestBody().readAllBytes(), StandardCharsets.UTF_8).split("&")) {
            String[] parts = field.split("=", 2);
            form.put(parts[0], URLDecoder.decode(parts[1], StandardCharsets.UTF_8));
        }
        String client = client(exchange.getRequestHeaders().getFirst("Authorization"), form);
        if (client == null) {
            answer(exchange, 401, "{\"error\":\"invalid_client\"}");
            return;
        }
        try {
            String token = token(client, form.get("scope"));
            System.out.println("token " + client + " " + token);
            answer(exchange, 200, "{\"access_token\":\"" + token + "\"}");
        } catch (JoseException error) {
            throw new IOException(error);
        }
    }

    /** Returns null if the request does not prove who the client is. */
    private static String client(String authorization, Map<String, String> form) {
        if ("urn:ietf:params:oauth:grant-type:jwt-bearer".equals(form.get("grant_type"))) {
            return subject(form.get("assertion"));
        }
        if (!"client_credentials".equals(form.get("grant_type"))) {
            return null;
        }
        if (authorization == null) {
            String type = "urn:ietf:params:oauth:client-assertion-type:jwt-bearer";
            return type.equals(form.get("client_assertion_type")) ? subject(form.get("client_assertion")) : null;
        }
        byte[] basic = Base64.getDecoder().decode(authorization.substring("Basic ".length()));
        String[] account = new String(basic, StandardCharsets.UTF_8).split(":");
        return account[1].equals(account[0] + "-secret") ? account[0] : null;
    }

    private static String subject(String assertion) {
        var consumer = new JwtConsumerBuilder()
                .setRequireExpirationTime()
                .setExpectedAudience("issuer")
                .setVerificationKeyResolver((signature, context) ->
                        CLIENT_KEYS.get(signature.getAlgorithmHeaderValue()).getPublicKey())
                .build();
        try {
            return consumer.processToClaims(assertion).getClaimValueAsString("sub");
        } catch (InvalidJwtException error) {
            return null;
        }
    }

    private static String token(String client, String scope) throws JoseException {
        var claims = new JwtClaims();
        claims.setIssuer("issuer");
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

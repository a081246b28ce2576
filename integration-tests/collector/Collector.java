import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpsConfigurator;
import com.sun.net.httpserver.HttpsServer;
import java.io.IOException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.util.Map;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.stream.Collectors;
import java.util.zip.GZIPInputStream;
import javax.net.ssl.SSLContext;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.kafka.shaded.io.opentelemetry.proto.metrics.v1.MetricsData;

/**
 * An OTLP collector over HTTPS, and a producer that pushes its metrics: `PORT BOOTSTRAP-SERVER`.
 *
 * <p>The collector reads requests with OpenTelemetry's own classes, and prints a line for each metric: its name and the attributes of
 * its resource. It wants the header `X-Key: a b`, and turns the first request away. Both end with standard input.
 */
public final class Collector {
    private static final AtomicBoolean IS_FIRST = new AtomicBoolean(true);

    public static void main(String[] arguments) throws Exception {
        var address = new InetSocketAddress(InetAddress.getLoopbackAddress(), Integer.parseInt(arguments[0]));
        HttpsServer server = HttpsServer.create(address, 0);
        server.setHttpsConfigurator(new HttpsConfigurator(SSLContext.getDefault()));
        server.createContext("/v1/metrics", exchange -> {
            exchange.sendResponseHeaders(receive(exchange), -1);
            exchange.close();
        });
        server.start();
        Map<String, Object> settings = Map.of("bootstrap.servers", arguments[1], "client.id", "of-java");
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            producer.send(new ProducerRecord<>("orders", "order")).get();
            System.in.readAllBytes();
        }
        server.stop(0);
    }

    private static int receive(HttpExchange exchange) throws IOException {
        var headers = exchange.getRequestHeaders();
        MetricsData data = MetricsData.parseFrom(new GZIPInputStream(exchange.getRequestBody()));
        if (!"a b".equals(headers.getFirst("X-Key"))) {
            return 401;
        }
        if (!"application/x-protobuf".equals(headers.getFirst("Content-Type")) || !"gzip".equals(headers.getFirst("Content-Encoding"))) {
            return 415;
        }
        if (IS_FIRST.getAndSet(false)) {
            return 503;
        }
        for (var resource : data.getResourceMetricsList()) {
            String labels = resource.getResource().getAttributesList().stream()
                .map(attribute -> attribute.getKey() + "=" + attribute.getValue().getStringValue())
                .collect(Collectors.joining(" "));
            for (var scope : resource.getScopeMetricsList()) {
                scope.getMetricsList().forEach(metric -> System.out.println(metric.getName() + " " + labels));
            }
        }
        return 200;
    }
}

import static dohle.Limit.group;
import static dohle.Limit.times;
import static dohle.Limit.topic;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertNotSame;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dohle.DohleCluster;
import dohle.DohleException;
import dohle.DohleTest;
import dohle.Node;
import dohle.Rule;
import java.io.IOException;
import java.net.Socket;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.errors.NetworkException;
import org.apache.kafka.common.errors.NotEnoughReplicasException;
import org.apache.kafka.common.serialization.StringSerializer;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.Nested;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;
import org.junit.jupiter.api.io.TempDir;

/** What the guide does not show of the jar. These tests run in the guide's project, which lacks Spring. */
@DohleTest
class PackageTest {
    private static final List<DohleCluster> CLUSTERS_OF_METHODS = new ArrayList<>();

    private final DohleCluster shared;

    PackageTest(DohleCluster shared) {
        this.shared = shared;
    }

    @AfterAll
    static void clustersOfMethodsHaveEnded(DohleCluster shared) {
        assertTrue(isListening(shared.bootstrapServers()));
        for (DohleCluster cluster : CLUSTERS_OF_METHODS) {
            assertRefused("has stopped", cluster::reset);
        }
    }

    @Test
    @DohleTest(topics = {"orders", "other"}, failures = true)
    void rulesApplyWithinTheirLimits(DohleCluster cluster) throws Exception {
        Rule failure = cluster.fail("Produce", "NOT_ENOUGH_REPLICAS", topic("orders"), times(1));
        assertEquals(0, produce(cluster, "other"));
        assertInstanceOf(NotEnoughReplicasException.class, errorOfProducing(cluster));
        assertEquals(0, produce(cluster, "orders"));
        assertEquals(1, failure.fired());

        cluster.loseResponse("Produce", times(1));
        assertInstanceOf(NetworkException.class, errorOfProducing(cluster));
        assertEquals(2, produce(cluster, "orders"));

        Rule delay = cluster.delay("Produce", Duration.ofMillis(300));
        long before = System.nanoTime();
        produce(cluster, "orders");
        assertTrue(Duration.ofNanos(System.nanoTime() - before).toMillis() >= 300);

        delay.remove();
        produce(cluster, "orders");
        assertEquals(1, delay.fired());

        assertRefused("group", () -> cluster.loseResponse("Produce", group("billing")));
    }

    @Test
    @DohleTest(topics = "orders", users = "alice:a:\"b\\ c", tls = true)
    void settingsReachASecuredClusterBeforeAndAfterAReset(DohleCluster cluster) throws Exception {
        assertEquals("SASL_SSL", cluster.clientSettings().get("security.protocol"));
        assertTrue(Files.readString(cluster.caFile().orElseThrow()).contains("BEGIN CERTIFICATE"));
        assertTrue(Files.readString(cluster.clientConfigFile()).contains("SASL_SSL"));
        assertEquals(0, produce(cluster, "orders"));

        cluster.reset();
        assertEquals(0, produce(cluster, "orders"));
    }

    @Test
    @DohleTest(nodes = 2, listen = "127.0.0.2", port = 19092, advertise = {"localhost:1", "localhost:2"})
    void nodesHaveTheirAddresses(DohleCluster cluster) {
        assertEquals(new Node(2, "127.0.0.2:19093", "localhost:2"), cluster.nodes().get(1));
    }

    @Test
    @DohleTest(nodes = 2, overrides = "registry.listener=")
    void methodHasAClusterOfItsOwn(DohleCluster cluster) {
        CLUSTERS_OF_METHODS.add(cluster);
        assertNotSame(shared, cluster);
        assertEquals(Optional.empty(), cluster.schemaRegistryUrl());
        assertTrue(cluster.console().orElseThrow().startsWith("http://"));

        String address = cluster.nodes().get(1).address();
        cluster.shutdown(2);
        assertFalse(isListening(address));
        cluster.start(2);
        assertTrue(isListening(address));
    }

    @Test
    void clusterOutlivesTheThreadThatHasStartedIt() throws Exception {
        FutureTask<DohleCluster> start = new FutureTask<>(DohleCluster.builder().topics("orders").failures()::start);
        Thread thread = new Thread(start);
        thread.start();
        thread.join();

        try (DohleCluster cluster = start.get()) {
            // The response comes later than several of the checks that dohle dev makes of its parent.
            cluster.delay("Produce", Duration.ofMillis(500));
            assertEquals(0, produce(cluster, "orders"));
        }
    }

    @Test
    void namedFolderKeepsTheRecords(@TempDir Path folder) throws Exception {
        DohleCluster.Builder builder = DohleCluster.builder().topics("orders").data(folder);
        for (long offset = 0; offset < 2; offset++) {
            try (DohleCluster cluster = builder.start()) {
                assertEquals(offset, produce(cluster, "orders"));
            }
        }
    }

    @Test
    void mistakesAreNamed() {
        assertRefused("--failures", () -> shared.loseResponse("Produce"));
        assertRefused("--nodes", DohleCluster.builder().nodes(10)::start);
    }

    @Nested
    class Inner {
        @Test
        void sharesTheClusterOfItsOuterClass(DohleCluster cluster) {
            assertSame(shared, cluster);
        }
    }

    /** Returns the offset of a new record. */
    private static long produce(DohleCluster cluster, String topic) throws Exception {
        Map<String, Object> settings = cluster.clientSettings();
        settings.put("retries", 0);
        settings.put("enable.idempotence", false);
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            return producer.send(new ProducerRecord<>(topic, "tea")).get().offset();
        }
    }

    private static Throwable errorOfProducing(DohleCluster cluster) {
        return assertThrows(ExecutionException.class, () -> produce(cluster, "orders")).getCause();
    }

    private static void assertRefused(String reason, Executable action) {
        String message = assertThrows(DohleException.class, action).getMessage();
        assertTrue(message.contains(reason), message);
    }

    private static boolean isListening(String address) {
        String[] parts = address.split(":");
        try (Socket probe = new Socket(parts[0], Integer.parseInt(parts[1]))) {
            return probe.isConnected();
        } catch (IOException refused) {
            return false;
        }
    }
}

package orders;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotSame;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;

import dohle.DohleCluster;
import dohle.DohleException;
import dohle.DohleTest;
import java.util.Map;
import org.junit.jupiter.api.ClassOrderer;
import org.junit.jupiter.api.Nested;
import org.junit.jupiter.api.Order;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.TestClassOrder;
import org.springframework.beans.factory.DisposableBean;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.test.context.SpringBootTest;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.annotation.PropertySource;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.test.annotation.DirtiesContext;

/** How the cluster belongs to Spring's application context. These tests run in the guide's project. */
@TestClassOrder(ClassOrderer.OrderAnnotation.class)
class ContextTest {
    private static DohleCluster first;
    private static long offsetAtTheEnd;

    @Configuration
    @EnableAutoConfiguration
    @PropertySource("classpath:production.properties")
    static class Application {
        @Bean
        DisposableBean lastRecord(KafkaTemplate<String, String> kafka) {
            return () -> offsetAtTheEnd = produce(kafka);
        }
    }

    @Nested
    @Order(1)
    @SpringBootTest(classes = Application.class)
    @DohleTest(topics = "orders", users = "alice:secret", tls = true)
    class First {
        @Test
        void settingsReplaceThoseOfProduction(
            DohleCluster cluster,
            @Autowired KafkaTemplate<String, String> kafka,
            @Value("${spring.embedded.kafka.brokers}") String brokers
        ) throws Exception {
            first = cluster;
            Map<String, Object> settings = kafka.getProducerFactory().getConfigurationProperties();
            assertEquals(cluster.schemaRegistryUrl().orElseThrow(), settings.get("schema.registry.url"));
            assertEquals(cluster.bootstrapServers(), brokers);
            assertEquals(0, produce(kafka));
        }
    }

    @Nested
    @Order(2)
    @SpringBootTest(classes = Application.class)
    @DohleTest(topics = "orders")
    class WithOtherOptions {
        @Test
        void hasAnotherCluster(DohleCluster cluster, @Autowired KafkaTemplate<String, String> kafka) throws Exception {
            assertNotSame(first, cluster);
            assertEquals(0, produce(kafka));
        }

        @Nested
        class Inner {
            @Test
            void sharesTheClusterOfItsOuterClass(DohleCluster cluster, @Autowired KafkaTemplate<String, String> kafka) throws Exception {
                assertNotSame(first, cluster);
                assertEquals(1, produce(kafka));
            }
        }
    }

    @Nested
    @Order(3)
    @SpringBootTest(classes = Application.class)
    @DohleTest(topics = "orders", users = "alice:secret", tls = true)
    @DirtiesContext
    class WithEqualOptions {
        @Test
        void sharesTheCluster(@Autowired DohleCluster cluster, @Autowired KafkaTemplate<String, String> kafka) throws Exception {
            assertSame(first, cluster);
            assertEquals(1, produce(kafka));
        }
    }

    @Nested
    @Order(4)
    class AfterTheContext {
        @Test
        void clusterHasEndedAfterTheBeans() {
            assertEquals(2, offsetAtTheEnd);
            assertEquals("the cluster has stopped", assertThrows(DohleException.class, first::reset).getMessage());
        }
    }

    private static long produce(KafkaTemplate<String, String> kafka) throws Exception {
        return kafka.send("orders", "tea").get().getRecordMetadata().offset();
    }
}

import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.testcontainers.kafka.ConfluentKafkaContainer;
import org.testcontainers.kafka.KafkaContainer;
import org.testcontainers.utility.DockerImageName;

/** Starts the image in the place of the one that the argument names, and prints the committed records. */
public final class Transact {
    private Transact() {
    }

    public static void main(String[] arguments) throws ExecutionException, InterruptedException {
        String original = arguments[0];
        DockerImageName image = DockerImageName.parse("dohle").asCompatibleSubstituteFor(original);

        if (original.equals("apache/kafka")) {
            try (var kafka = new KafkaContainer(image)) {
                kafka.start();
                write(kafka.getBootstrapServers());
                read(kafka.getBootstrapServers());
            }
        } else {
            try (var kafka = new ConfluentKafkaContainer(image)) {
                kafka.start();
                write(kafka.getBootstrapServers());
                read(kafka.getBootstrapServers());
            }
        }
    }

    private static void write(String servers) throws ExecutionException, InterruptedException {
        Map<String, Object> settings = Map.of("bootstrap.servers", servers, "transactional.id", "shop");
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            producer.initTransactions();

            producer.beginTransaction();
            producer.send(new ProducerRecord<>("orders", "aborted")).get();
            producer.abortTransaction();

            producer.beginTransaction();
            producer.send(new ProducerRecord<>("orders", "committed"));
            producer.commitTransaction();
        }
    }

    private static void read(String servers) {
        Map<String, Object> settings = Map.of(
            "bootstrap.servers", servers,
            "group.id", "billing",
            "auto.offset.reset", "earliest",
            "isolation.level", "read_committed");
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of("orders"));

            var records = consumer.poll(Duration.ofSeconds(1));
            while (records.isEmpty()) {
                records = consumer.poll(Duration.ofSeconds(1));
            }
            records.forEach(record -> System.out.println(record.value()));
        }
    }
}

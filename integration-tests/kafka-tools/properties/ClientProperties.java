import org.apache.kafka.clients.admin.AdminClientConfig;
import org.apache.kafka.clients.consumer.ConsumerConfig;
import org.apache.kafka.clients.producer.ProducerConfig;

/** Prints a line for each property of Kafka's clients: the kind of client, a blank, and the name. */
public final class ClientProperties {
    public static void main(String[] arguments) {
        AdminClientConfig.configNames().forEach(name -> System.out.println("admin " + name));
        ProducerConfig.configNames().forEach(name -> System.out.println("producer " + name));
        ConsumerConfig.configNames().forEach(name -> System.out.println("consumer " + name));
    }
}

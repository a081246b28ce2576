package dohle;

import java.lang.annotation.Documented;
import java.lang.annotation.ElementType;
import java.lang.annotation.Inherited;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;
import org.junit.jupiter.api.extension.ExtendWith;

/**
 * Gives a test of JUnit 5 or 6 a cluster, as a parameter of the type {@link DohleCluster}.
 *
 * <p>On a class, it starts one cluster for all tests of the class and of its nested classes. On a method, it starts one
 * for that test alone.
 *
 * <p>On the class of a Spring test, the cluster is a bean of the application context, and ends with it. Classes with
 * equal annotations share a cached context, and thus its cluster. The context gets the addresses of the brokers and the
 * schema registry and the security settings as {@code spring.kafka.*}, and the brokers also as
 * {@code spring.embedded.kafka.brokers}. These replace the application's own settings, but not the properties of the test.
 */
@Documented
@Inherited
@Retention(RetentionPolicy.RUNTIME)
@Target({ElementType.TYPE, ElementType.METHOD})
@ExtendWith(JunitExtension.class)
public @interface DohleTest {
    /**
     * The number of nodes.
     *
     * @return from 1 to 9; the default 0 means that of {@link #data}, or 1
     */
    int nodes() default 0;

    /**
     * The topics to create.
     *
     * @return each as {@code NAME[:PARTITIONS[:REPLICAS]][:KEY=VALUE]...}, such as {@code orders:3}
     */
    String[] topics() default {};

    /**
     * Broker properties.
     *
     * @return each as {@code NAME=VALUE}
     */
    String[] overrides() default {};

    /**
     * The users. With any, clients must log in by PLAIN or SCRAM.
     *
     * @return each as {@code NAME:PASSWORD}
     */
    String[] users() default {};

    /**
     * Whether the brokers use TLS, with a CA of their own.
     *
     * @return true for TLS
     */
    boolean tls() default false;

    /**
     * Whether a proxy stands in front of the brokers, which each {@link Rule} needs.
     *
     * @return true for the proxy
     */
    boolean failures() default false;

    /**
     * The addresses that the brokers give to clients.
     *
     * @return one {@code HOST} for all nodes, or {@code HOST:PORT} for each
     */
    String[] advertise() default {};

    /**
     * The IP address on which the brokers listen.
     *
     * @return the address; the default is loopback
     */
    String listen() default "";

    /**
     * The port of node 1. The others take the next ones.
     *
     * @return the port; the default 0 means free ports
     */
    int port() default 0;

    /**
     * A folder that keeps the data.
     *
     * @return its path; by default, the data is deleted at the end
     */
    String data() default "";

    /**
     * Whether the logs of the nodes go to {@code System.err}.
     *
     * @return true for the logs
     */
    boolean verbose() default false;
}

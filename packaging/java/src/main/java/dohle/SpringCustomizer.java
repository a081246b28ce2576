package dohle;

import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.springframework.beans.factory.support.DefaultSingletonBeanRegistry;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.core.env.MapPropertySource;
import org.springframework.core.env.MutablePropertySources;
import org.springframework.test.context.ContextCustomizer;
import org.springframework.test.context.MergedContextConfiguration;
import org.springframework.test.context.support.TestPropertySourceUtils;

/** Gives an application context a cluster. As a record, it makes the options a part of the key in Spring's context cache. */
record SpringCustomizer(DohleTest options) implements ContextCustomizer {
    private static final String NAME = "dohleCluster";
    private static final String PREFIX = "spring.kafka.";
    private static final String BROKERS = "bootstrap-servers";
    private static final String REGISTRY = "properties.schema.registry.url";

    @Override
    public void customizeContext(ConfigurableApplicationContext context, MergedContextConfiguration configuration) {
        DefaultSingletonBeanRegistry beans = (DefaultSingletonBeanRegistry) context.getBeanFactory();
        DohleCluster cluster = AnnotatedCluster.start(options);

        // Beans are destroyed in reverse order, so the application's clients close while the cluster still runs.
        beans.registerDisposableBean(NAME, cluster::close);
        beans.registerSingleton(NAME, cluster);

        MapPropertySource source = new MapPropertySource(NAME, propertiesOf(cluster));
        MutablePropertySources sources = context.getEnvironment().getPropertySources();
        if (sources.contains(TestPropertySourceUtils.INLINED_PROPERTIES_PROPERTY_SOURCE_NAME)) {
            sources.addAfter(TestPropertySourceUtils.INLINED_PROPERTIES_PROPERTY_SOURCE_NAME, source);
        } else {
            sources.addFirst(source);
        }
    }

    private static Map<String, Object> propertiesOf(DohleCluster cluster) {
        Map<String, Object> properties = new HashMap<>();
        properties.put("spring.embedded.kafka.brokers", cluster.bootstrapServers());
        putForAllClients(properties, BROKERS, cluster.bootstrapServers());
        cluster.schemaRegistryUrl().ifPresent(url -> putForAllClients(properties, REGISTRY, url));

        Map<String, Object> security = cluster.clientSettings();
        security.remove("bootstrap.servers");
        security.putIfAbsent("security.protocol", "PLAINTEXT");
        security.forEach((name, value) -> putForAllClients(properties, "properties." + name, value.toString()));
        putForAllClients(properties, "security.protocol", security.get("security.protocol").toString());

        // An address among the raw properties of a client takes precedence over Spring's own setting.
        for (String client : List.of("", "admin.", "producer.", "consumer.", "streams.")) {
            properties.put(PREFIX + client + "properties.bootstrap.servers", "${" + PREFIX + client + BROKERS + "}");
        }

        return properties;
    }

    /** A setting for one kind of client takes precedence, and would lead the test to the application's real cluster. */
    private static void putForAllClients(Map<String, Object> properties, String name, String value) {
        properties.put(PREFIX + name, value);
        for (String client : List.of("admin.", "producer.", "consumer.", "streams.")) {
            properties.put(PREFIX + client + name, "${" + PREFIX + name + "}");
        }
    }
}

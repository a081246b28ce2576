package dohle;

import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;

/**
 * A running cluster, from {@link DohleTest} or {@link #builder()}. It ends with {@link #close()} or with the JVM.
 *
 * <p>Several threads may use it. An action that the cluster refuses throws {@link DohleException}.
 */
public final class DohleCluster implements AutoCloseable {
    private final DevProcess process;
    private final Json addresses;

    private DohleCluster(DevProcess process) {
        this.process = process;
        this.addresses = process.addresses();
    }

    /**
     * Begins to describe a cluster.
     *
     * @return a builder for one node on a free port
     */
    public static Builder builder() {
        return new Builder();
    }

    /**
     * Finds the binary, which also has Kafka's tools.
     *
     * @return its path
     */
    public static Path binary() {
        return Binary.path();
    }

    /**
     * Lists the advertised addresses of the brokers.
     *
     * @return the value of {@code bootstrap.servers}
     */
    public String bootstrapServers() {
        return addresses.field("bootstrap_servers").text();
    }

    /**
     * Gives the settings with which a Java client connects: the brokers and, as needed, the first user's login and the CA.
     *
     * @return a new map, to which the caller may add
     */
    public Map<String, Object> clientSettings() {
        Map<String, Object> settings = new HashMap<>();
        addresses.field("client_settings").field("java").fields().forEach((name, value) -> settings.put(name, value.text()));
        return settings;
    }

    /**
     * Names a properties file with the {@link #clientSettings()}.
     *
     * @return the value for {@code --command-config} of Kafka's tools
     */
    public Path clientConfigFile() {
        return Path.of(addresses.field("client_config_file").text());
    }

    /**
     * Names the PEM file with the certificate of the cluster's CA.
     *
     * @return its path, or nothing without TLS
     */
    public Optional<Path> caFile() {
        return Optional.ofNullable(addresses.field("ca_file").text()).map(Path::of);
    }

    /**
     * Gives the URL of the schema registry.
     *
     * @return the value of {@code schema.registry.url}, or nothing if the registry is turned off
     */
    public Optional<String> schemaRegistryUrl() {
        return Optional.ofNullable(addresses.field("schema_registry_url").text());
    }

    /**
     * Gives the URL of the web console.
     *
     * @return the URL, or nothing if the console is turned off
     */
    public Optional<String> console() {
        return Optional.ofNullable(addresses.field("console").text());
    }

    /**
     * Lists the nodes, whether they run or not.
     *
     * @return the nodes in the order of their ids
     */
    public List<Node> nodes() {
        return addresses.field("nodes").elements().stream().map(DohleCluster::node).toList();
    }

    /**
     * Kills a node with SIGKILL.
     *
     * @param node its id, from 1
     */
    public void kill(int node) {
        process.act("kill", String.valueOf(node));
    }

    /**
     * Freezes a node with SIGSTOP: its connections stay open, and get no answers.
     *
     * @param node its id, from 1
     */
    public void freeze(int node) {
        process.act("freeze", String.valueOf(node));
    }

    /**
     * Shuts a node down cleanly, and waits until it has ended.
     *
     * @param node its id, from 1
     */
    public void shutdown(int node) {
        process.act("shutdown", String.valueOf(node));
    }

    /**
     * Starts a node that has ended or continues a frozen one, and waits until its replicas are in sync.
     *
     * @param node its id, from 1
     */
    public void start(int node) {
        process.act("start", String.valueOf(node));
    }

    /**
     * Removes all records, groups, transactions, schemas and rules. All nodes then run, and the initial topics are empty.
     * Close all clients first, because the topics get new ids.
     */
    public void reset() {
        process.act("reset");
    }

    /**
     * Answers requests with an error. The cluster must have been started with {@code failures}.
     *
     * @param api Kafka's name of the API, such as {@code Produce}
     * @param error Kafka's name of the error, such as {@code NOT_ENOUGH_REPLICAS}
     * @param limits the requests to which the rule applies
     * @return the rule
     */
    public Rule fail(String api, String error, Limit... limits) {
        return addRule("fail", limits, api, error);
    }

    /**
     * Delays requests. The cluster must have been started with {@code failures}.
     *
     * @param api Kafka's name of the API, such as {@code Fetch}
     * @param duration the delay, of which whole milliseconds count
     * @param limits the requests to which the rule applies
     * @return the rule
     */
    public Rule delay(String api, Duration duration, Limit... limits) {
        return addRule("delay", limits, api, String.valueOf(duration.toMillis()));
    }

    /**
     * Carries requests out, and closes their connection in the place of the response. The cluster must have been started
     * with {@code failures}.
     *
     * @param api Kafka's name of the API, such as {@code EndTxn}
     * @param limits the requests to which the rule applies
     * @return the rule
     */
    public Rule loseResponse(String api, Limit... limits) {
        return addRule("lose-response", limits, api);
    }

    /** Ends all nodes, and deletes their data unless it has a folder of its own. It may be called again. */
    @Override
    public void close() {
        process.stop();
    }

    private Rule addRule(String action, Limit[] limits, String... values) {
        List<String> options = Arrays.stream(limits).map(Limit::option).toList();
        return new Rule(process, process.act(action, options, values));
    }

    private static Node node(Json node) {
        int id = Integer.parseInt(node.field("id").text());
        return new Node(id, node.field("address").text(), node.field("advertised_address").text());
    }

    /** The options of a cluster. The binary checks them at the start. */
    public static final class Builder {
        private final List<String> options = new ArrayList<>();
        private int port;

        private Builder() { }

        /**
         * Sets the number of nodes.
         *
         * @param count from 1 to 9; the default is that of {@link #data}, or 1
         * @return this builder
         */
        public Builder nodes(int count) {
            return with("--nodes=" + count);
        }

        /**
         * Adds topics.
         *
         * @param topics each as {@code NAME[:PARTITIONS[:REPLICAS]][:KEY=VALUE]...}, such as {@code orders:3}
         * @return this builder
         */
        public Builder topics(String... topics) {
            return withEach("--topic=", topics);
        }

        /**
         * Adds broker properties.
         *
         * @param properties each as {@code NAME=VALUE}
         * @return this builder
         */
        public Builder overrides(String... properties) {
            return withEach("--override=", properties);
        }

        /**
         * Adds users. Clients must then log in by PLAIN or SCRAM.
         *
         * @param users each as {@code NAME:PASSWORD}
         * @return this builder
         */
        public Builder users(String... users) {
            return withEach("--user=", users);
        }

        /**
         * Makes the brokers use TLS, with a CA of their own.
         *
         * @return this builder
         */
        public Builder tls() {
            return with("--tls");
        }

        /**
         * Puts a proxy in front of the brokers, which each {@link Rule} needs.
         *
         * @return this builder
         */
        public Builder failures() {
            return with("--failures");
        }

        /**
         * Sets the addresses that the brokers give to clients.
         *
         * @param addresses one {@code HOST} for all nodes, or {@code HOST:PORT} for each
         * @return this builder
         */
        public Builder advertise(String... addresses) {
            return with("--advertise=" + String.join(",", addresses));
        }

        /**
         * Sets the IP address on which the brokers listen.
         *
         * @param ip the address; the default is loopback
         * @return this builder
         */
        public Builder listen(String ip) {
            return with("--listen=" + ip);
        }

        /**
         * Sets the port of node 1. The others take the next ones.
         *
         * @param first the port; the default 0 means free ports
         * @return this builder
         */
        public Builder port(int first) {
            port = first;
            return this;
        }

        /**
         * Keeps the data, and continues with what the folder has.
         *
         * @param folder the folder for the data of all nodes
         * @return this builder
         */
        public Builder data(Path folder) {
            return with("--data=" + folder);
        }

        /**
         * Prints the logs of the nodes to {@code System.err}.
         *
         * @return this builder
         */
        public Builder verbose() {
            return with("--verbose");
        }

        /**
         * Starts a cluster, and waits until all topics have leaders.
         *
         * @return the cluster
         * @throws DohleException if it cannot start
         */
        public DohleCluster start() {
            List<String> all = new ArrayList<>(options);
            all.add("--port=" + port);
            return new DohleCluster(new DevProcess(all));
        }

        private Builder with(String option) {
            options.add(option);
            return this;
        }

        private Builder withEach(String prefix, String[] values) {
            for (String value : values) {
                options.add(prefix + value);
            }

            return this;
        }
    }
}

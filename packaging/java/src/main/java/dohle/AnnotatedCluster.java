package dohle;

import java.nio.file.Path;

/** Starts the cluster that an annotation describes. */
final class AnnotatedCluster {
    private AnnotatedCluster() { }

    static DohleCluster start(DohleTest options) {
        DohleCluster.Builder builder = DohleCluster.builder()
            .topics(options.topics())
            .overrides(options.overrides())
            .users(options.users())
            .port(options.port());

        if (options.nodes() != 0) {
            builder.nodes(options.nodes());
        }
        if (options.tls()) {
            builder.tls();
        }
        if (options.failures()) {
            builder.failures();
        }
        if (options.advertise().length > 0) {
            builder.advertise(options.advertise());
        }
        if (!options.listen().isEmpty()) {
            builder.listen(options.listen());
        }
        if (!options.data().isEmpty()) {
            builder.data(Path.of(options.data()));
        }
        if (options.verbose()) {
            builder.verbose();
        }

        return builder.start();
    }
}

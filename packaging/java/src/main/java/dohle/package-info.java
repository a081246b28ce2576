/**
 * Starts a Kafka-compatible cluster for tests. It is a thin layer over {@code dohle dev}.
 *
 * <p>{@link dohle.DohleTest} gives a cluster to a test of JUnit or Spring Boot, and {@link dohle.DohleCluster#builder()}
 * to any other program.
 *
 * <p>The jar contains the binary for Linux on one processor, which its file name states. On other systems, the
 * environment variable {@code DOHLE_BIN} must name a binary. That variable takes precedence everywhere.
 */
package dohle;

package dohle;

import java.util.Arrays;
import java.util.Optional;
import org.junit.jupiter.api.extension.BeforeAllCallback;
import org.junit.jupiter.api.extension.BeforeEachCallback;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.api.extension.ExtensionConfigurationException;
import org.junit.jupiter.api.extension.ExtensionContext;
import org.junit.jupiter.api.extension.ParameterContext;
import org.junit.jupiter.api.extension.ParameterResolver;
import org.junit.platform.commons.support.AnnotationSupport;

/**
 * Starts the cluster of a {@link DohleTest} and passes it to parameters. In a Spring test, the application context owns
 * the cluster. Only such a test loads the classes that need Spring.
 */
final class JunitExtension implements BeforeAllCallback, BeforeEachCallback, ParameterResolver {
    private static final ExtensionContext.Namespace NAMESPACE = ExtensionContext.Namespace.create(JunitExtension.class);
    private static final String SPRING_EXTENSION = "org.springframework.test.context.junit.jupiter.SpringExtension";

    @Override
    public void beforeAll(ExtensionContext context) {
        if (!isSpringTest(context)) {
            clusterOf(context);
        }
    }

    @Override
    public void beforeEach(ExtensionContext context) {
        if (!isSpringTest(context)) {
            clusterOf(context);
        } else if (annotationOf(context).isPresent()) {
            throw new ExtensionConfigurationException(
                "In a Spring test, @DohleTest belongs on the class, because the application context owns the cluster.");
        }
    }

    @Override
    public boolean supportsParameter(ParameterContext parameter, ExtensionContext context) {
        if (parameter.getParameter().getType() != DohleCluster.class) {
            return false;
        }

        // JUnit refuses a parameter that two extensions support.
        return !(isSpringTest(context) && SpringParameters.isAutowired(parameter, context));
    }

    @Override
    public Object resolveParameter(ParameterContext parameter, ExtensionContext context) {
        return isSpringTest(context) ? SpringParameters.clusterOf(context) : clusterOf(context);
    }

    /** The cluster of the nearest annotation. It starts at the first call, and ends with the annotated class or test. */
    private static DohleCluster clusterOf(ExtensionContext context) {
        Optional<DohleTest> options = annotationOf(context);
        if (options.isEmpty()) {
            return clusterOf(context.getParent().orElseThrow());
        }

        // A store also finds the values of its parents, so each context needs a key of its own.
        return context.getStore(NAMESPACE)
            .getOrComputeIfAbsent(context.getUniqueId(), id -> new Owned(AnnotatedCluster.start(options.get())), Owned.class)
            .cluster();
    }

    private static Optional<DohleTest> annotationOf(ExtensionContext context) {
        return AnnotationSupport.findAnnotation(context.getElement(), DohleTest.class);
    }

    private static boolean isSpringTest(ExtensionContext context) {
        boolean hasSpring = AnnotationSupport.findRepeatableAnnotations(context.getElement(), ExtendWith.class).stream()
            .flatMap(extensions -> Arrays.stream(extensions.value()))
            .anyMatch(extension -> extension.getName().equals(SPRING_EXTENSION));
        return hasSpring || context.getParent().filter(JunitExtension::isSpringTest).isPresent();
    }

    /** JUnit closes the first interface up to 5.12, and the second one since. */
    private record Owned(DohleCluster cluster) implements ExtensionContext.Store.CloseableResource, AutoCloseable {
        @Override
        public void close() {
            cluster.close();
        }
    }
}

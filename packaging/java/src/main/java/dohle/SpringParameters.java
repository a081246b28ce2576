package dohle;

import org.junit.jupiter.api.extension.ExtensionContext;
import org.junit.jupiter.api.extension.ParameterContext;
import org.springframework.test.context.junit.jupiter.SpringExtension;

/** What {@link JunitExtension} asks Spring. It is a class of its own, so that the extension loads without Spring. */
final class SpringParameters {
    private SpringParameters() { }

    static boolean isAutowired(ParameterContext parameter, ExtensionContext context) {
        return new SpringExtension().supportsParameter(parameter, context);
    }

    static DohleCluster clusterOf(ExtensionContext context) {
        return SpringExtension.getApplicationContext(context).getBean(DohleCluster.class);
    }
}

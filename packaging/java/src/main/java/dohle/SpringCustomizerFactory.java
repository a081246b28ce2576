package dohle;

import java.util.List;
import org.springframework.test.context.ContextConfigurationAttributes;
import org.springframework.test.context.ContextCustomizer;
import org.springframework.test.context.ContextCustomizerFactory;
import org.springframework.test.context.TestContextAnnotationUtils;

/** Spring finds this class in {@code META-INF/spring.factories}, and asks it about each test class. */
final class SpringCustomizerFactory implements ContextCustomizerFactory {
    @Override
    public ContextCustomizer createContextCustomizer(Class<?> testClass, List<ContextConfigurationAttributes> attributes) {
        DohleTest options = TestContextAnnotationUtils.findMergedAnnotation(testClass, DohleTest.class);
        return options == null ? null : new SpringCustomizer(options);
    }
}

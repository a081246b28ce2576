package driver;

import java.util.HashMap;
import java.util.Map;
import java.util.function.Consumer;

/** The arguments of a scenario. */
final class Play {
    final String bootstrap;
    final String topic;
    final String group;
    private final Map<String, String> parameters = new HashMap<>();

    Play(String[] arguments) {
        bootstrap = arguments[1];
        topic = arguments[2];
        group = arguments[3];
        for (int i = 4; i < arguments.length; i++) {
            int equals = arguments[i].indexOf('=');
            parameters.put(arguments[i].substring(0, equals), arguments[i].substring(equals + 1));
        }
    }

    String text(String name) {
        String value = parameters.get(name);
        if (value == null) {
            throw new IllegalArgumentException("parameter " + name + " is missing");
        }
        return value;
    }

    void ifGiven(String name, Consumer<String> use) {
        if (parameters.containsKey(name)) {
            use.accept(parameters.get(name));
        }
    }

    int number(String name) {
        return Integer.parseInt(text(name));
    }
}

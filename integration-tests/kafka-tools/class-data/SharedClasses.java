import java.io.IOException;
import java.net.URI;
import java.nio.file.FileSystem;
import java.nio.file.FileSystems;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.regex.Pattern;
import java.util.stream.Stream;

/**
 * Lists the classes for an archive of class data sharing: those that the JDK shares by default, its modules that Kafka uses,
 * and the classes of Kafka's jars. Usage: {@code SharedClasses FOLDER_WITH_JARS LIST}
 */
public final class SharedClasses {
    private static final List<String> MODULES = List.of("java.base", "java.management", "jdk.management", "jdk.crypto.ec");
    private static final Pattern JARS = Pattern.compile("(kafka|slf4j|jopt|argparse|jackson-(core|databind)|metrics).*\\.jar");
    private static final String SUFFIX = ".class";

    private SharedClasses() {}

    /** Writes the list. */
    public static void main(String[] arguments) throws IOException {
        List<String> names = new ArrayList<>(Files.readAllLines(Path.of(System.getProperty("java.home"), "lib", "classlist")));
        for (String module : MODULES) {
            add(names, FileSystems.getFileSystem(URI.create("jrt:/")).getPath("/modules", module));
        }
        try (Stream<Path> files = Files.list(Path.of(arguments[0]))) {
            for (Path jar : files.filter(file -> JARS.matcher(file.getFileName().toString()).matches()).toList()) {
                try (FileSystem content = FileSystems.newFileSystem(jar)) {
                    add(names, content.getPath("/"));
                }
            }
        }
        Files.write(Path.of(arguments[1]), names.stream().distinct().toList());
    }

    private static void add(List<String> names, Path root) throws IOException {
        // Later JDKs have merged some of the modules.
        if (!Files.exists(root)) {
            return;
        }
        try (Stream<Path> files = Files.walk(root)) {
            // Only descriptors of modules and packages, and the folder META-INF, have a dash in their names.
            files.map(file -> root.relativize(file).toString()).filter(name -> name.endsWith(SUFFIX) && !name.contains("-"))
                .forEach(name -> names.add(name.substring(0, name.length() - SUFFIX.length())));
        }
    }
}

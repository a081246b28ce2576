package dohle;

import java.io.IOException;
import java.io.InputStream;
import java.nio.channels.Channels;
import java.nio.channels.FileChannel;
import java.nio.charset.StandardCharsets;
import java.nio.file.FileAlreadyExistsException;
import java.nio.file.Files;
import java.nio.file.LinkOption;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.nio.file.attribute.PosixFilePermission;
import java.nio.file.attribute.PosixFilePermissions;
import java.util.Set;

/**
 * Finds the binary. That of the jar is unpacked once for each user and build, and all JVMs share it. It is in the
 * temporary folder, because a user in a container often has no home.
 */
final class Binary {
    private static final String VARIABLE = "DOHLE_BIN";
    private static final String REMEDY =
        "Set the system property java.io.tmpdir to another folder, or " + VARIABLE + " to the path of a dohle binary.";
    private static final Set<PosixFilePermission> PRIVATE = PosixFilePermissions.fromString("rwx------");

    private Binary() { }

    static synchronized Path path() {
        String named = System.getenv(VARIABLE);
        if (named != null && !named.isEmpty()) {
            return executable(Path.of(named), VARIABLE + " names " + named + ", which is no executable file.");
        }

        Path temporary = Path.of(System.getProperty("java.io.tmpdir")).toAbsolutePath();
        try {
            String digest = digest();
            Path binary = privateFolder(temporary).resolve(digest).resolve("dohle");
            if (!Files.exists(binary)) {
                unpack(binary);
            }

            return executable(binary, temporary + " allows no programs, as with the mount option noexec. " + REMEDY);
        } catch (IOException error) {
            throw new DohleException("Cannot unpack the binary in " + temporary + ": " + error + ". " + REMEDY, error);
        }
    }

    private static Path executable(Path binary, String otherwise) {
        if (!Files.isRegularFile(binary) || !Files.isExecutable(binary)) {
            throw new DohleException(otherwise);
        }

        return binary.toAbsolutePath();
    }

    private static String digest() throws IOException {
        try (InputStream digest = resource("dohle.sha256")) {
            return new String(digest.readAllBytes(), StandardCharsets.US_ASCII);
        }
    }

    private static InputStream resource(String name) {
        String system = System.getProperty("os.name") + "-" + System.getProperty("os.arch");
        InputStream content = Binary.class.getResourceAsStream(system + "/" + name);
        if (content == null) {
            throw new DohleException("This jar has no binary for " + system + ", but only for the system in its file name. "
                + "Set " + VARIABLE + " to the path of a dohle binary.");
        }

        return content;
    }

    /** The name is predictable, so a folder in which another user could have put a program is refused. */
    private static Path privateFolder(Path temporary) throws IOException {
        Object user = userId(temporary);
        Path folder = temporary.resolve("dohle-jar-" + user);
        if (Files.notExists(folder, LinkOption.NOFOLLOW_LINKS)) {
            Files.createDirectories(folder, PosixFilePermissions.asFileAttribute(PRIVATE));
        }

        if (!ownerId(folder).equals(user) || !Files.getPosixFilePermissions(folder, LinkOption.NOFOLLOW_LINKS).equals(PRIVATE)) {
            throw new DohleException(folder + " must be a folder of user " + user + " with the mode 700. " + REMEDY);
        }

        return folder;
    }

    /** Java knows only the name of the user, and a user in a container often has none. */
    private static Object userId(Path temporary) throws IOException {
        Path own = Files.createTempFile(temporary, "dohle-", null);
        try {
            return ownerId(own);
        } finally {
            Files.delete(own);
        }
    }

    private static Object ownerId(Path path) throws IOException {
        return Files.getAttribute(path, "unix:uid", LinkOption.NOFOLLOW_LINKS);
    }

    private static void unpack(Path binary) throws IOException {
        Path folder = Files.createDirectories(binary.getParent());
        Path partial = Files.createTempFile(folder, "partial-", null, PosixFilePermissions.asFileAttribute(PRIVATE));
        try {
            try (InputStream content = resource("dohle"); FileChannel file = FileChannel.open(partial, StandardOpenOption.WRITE)) {
                content.transferTo(Channels.newOutputStream(file));
                file.force(true);
            }

            // A rename would replace the file from which the cluster of another JVM starts its nodes.
            Files.createLink(binary, partial);
        } catch (FileAlreadyExistsException expected) {
            // Another JVM was faster.
        } finally {
            Files.delete(partial);
        }
    }
}

package klamm.junit;

import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.nio.file.attribute.PosixFilePermissions;
import java.util.Locale;
import java.util.Optional;

/** Finds the klamm binary. */
final class Binary {
    /** The suffix of the name of this platform's jar, such as {@code linux-x86_64}. */
    static final String PLATFORM =
            System.getProperty("os.name").toLowerCase(Locale.ROOT).replace(" ", "")
                    + "-"
                    + System.getProperty("os.arch").replace("amd64", "x86_64");

    private static final String RESOURCE = "/klamm/bin/" + PLATFORM + "/klamm";
    private static String found;

    private Binary() {}

    /** Returns $KLAMM_BINARY, else the binary on the class path, else the one on the PATH. */
    static synchronized String find() {
        if (found == null) {
            found = variable("KLAMM_BINARY").or(Binary::fromClassPath).orElse("klamm");
        }
        return found;
    }

    private static Optional<String> fromClassPath() {
        try (var checksum = Binary.class.getResourceAsStream(RESOURCE + ".sha256")) {
            if (checksum == null) {
                return Optional.empty();
            }
            var hash = new String(checksum.readAllBytes(), StandardCharsets.US_ASCII).strip();
            var binary = directory(hash).resolve("klamm");
            if (!Files.isExecutable(binary)) {
                extract(binary);
            }
            return Optional.of(binary.toString());
        } catch (IOException error) {
            throw new KlammException("failed to extract klamm; set XDG_CACHE_HOME", error);
        }
    }

    /** A predictable path under /tmp would let another user replace the binary. */
    private static Path directory(String hash) throws IOException {
        var home = System.getProperty("user.home");
        var cache = variable("XDG_CACHE_HOME").orElse(home + "/.cache");
        var cached = Path.of(cache, "klamm", hash);
        if (cached.isAbsolute() && (cached.toFile().mkdirs() || Files.isWritable(cached))) {
            return cached;
        }
        // The user of a container may have no home directory.
        var temporary = Files.createTempDirectory("klamm");
        temporary.toFile().deleteOnExit();
        temporary.resolve("klamm").toFile().deleteOnExit();
        return temporary;
    }

    /** The rename keeps a parallel JVM from running a partial file. */
    private static void extract(Path binary) throws IOException {
        var partial = Files.createTempFile(binary.getParent(), "klamm", ".partial");
        try (var contents = Binary.class.getResourceAsStream(RESOURCE)) {
            Files.copy(contents, partial, StandardCopyOption.REPLACE_EXISTING);
            Files.setPosixFilePermissions(partial, PosixFilePermissions.fromString("rwx------"));
            Files.move(partial, binary, StandardCopyOption.ATOMIC_MOVE);
        } finally {
            Files.deleteIfExists(partial);
        }
    }

    private static Optional<String> variable(String name) {
        return Optional.ofNullable(System.getenv(name)).filter(value -> !value.isEmpty());
    }
}

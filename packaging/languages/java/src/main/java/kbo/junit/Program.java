package kbo.junit;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.FileOutputStream;
import java.io.IOException;
import java.io.InputStream;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.nio.file.attribute.PosixFilePermissions;
import java.util.Comparator;
import java.util.Locale;
import java.util.UUID;

/** Unpacks the programs of this jar into the user's cache folder, once for each build. */
final class Program {
    private static Path unpacked;

    private Program() {}

    static synchronized Path path() throws IOException {
        if (unpacked == null) {
            unpacked = unpack();
        }
        return unpacked;
    }

    private static Path unpack() throws IOException {
        String system = System.getProperty("os.name").toLowerCase(Locale.ROOT).replace("mac os x", "macos");
        String platform = system + "-" + System.getProperty("os.arch").replace("amd64", "x86_64");
        String checksums;
        try (InputStream input = resource("SHA256SUMS")) {
            checksums = new String(input.readAllBytes(), UTF_8);
        }
        if (!checksums.contains(platform + "/kbo")) {
            throw new KboException("this jar has no kbo for " + platform + "; on Windows, run the tests in WSL", -1);
        }
        Path folder = cache().resolve(UUID.nameUUIDFromBytes(checksums.getBytes(UTF_8)).toString());
        // The engine may have another platform than this JVM, and kbo finds that program beside its own.
        for (String line : checksums.split("\n")) {
            provide(line.substring(line.lastIndexOf(' ') + 1), folder);
        }
        provide("SHA256SUMS", folder);
        return folder.resolve(platform).resolve("kbo");
    }

    private static Path cache() throws IOException {
        Path named = Path.of(System.getenv().getOrDefault("XDG_CACHE_HOME", ""));
        Path home = Path.of(System.getProperty("user.home"));
        Path cache = (named.isAbsolute() ? named : home.resolve(".cache")).resolve("kbo/programs");
        if (cache.isAbsolute() && (cache.toFile().mkdirs() || Files.isWritable(cache))) {
            return cache;
        }
        // The user of a CI container often has no home, or may not write to it.
        Path temporary = Files.createTempDirectory("kbo");
        Runtime.getRuntime().addShutdownHook(new Thread(() -> remove(temporary)));
        return temporary;
    }

    private static void remove(Path folder) {
        try (var paths = Files.walk(folder)) {
            paths.sorted(Comparator.reverseOrder()).forEach(path -> path.toFile().delete());
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }

    /** Other JVMs may do the same at once, and none may see a part of the file. */
    private static void provide(String name, Path folder) throws IOException {
        Path target = folder.resolve(name);
        if (Files.exists(target)) {
            return;
        }
        Path partial = Files.createTempFile(Files.createDirectories(target.getParent()), "kbo", ".partial");
        try {
            try (InputStream input = resource(name); var output = new FileOutputStream(partial.toFile())) {
                input.transferTo(output);
                output.getFD().sync();
            }
            Files.setPosixFilePermissions(partial, PosixFilePermissions.fromString("rwxr-xr-x"));
            if (!Files.exists(target)) {
                Files.move(partial, target, StandardCopyOption.ATOMIC_MOVE);
            }
        } finally {
            Files.deleteIfExists(partial);
        }
    }

    private static InputStream resource(String name) throws IOException {
        InputStream input = Program.class.getResourceAsStream("programs/" + name);
        if (input == null) {
            throw new IOException("the jar lacks " + name + "; build it with `cargo xtask dist`");
        }
        return input;
    }
}

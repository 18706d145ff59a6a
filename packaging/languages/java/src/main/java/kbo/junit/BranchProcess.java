package kbo.junit;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;

/** A running {@code kbo branch}. */
final class BranchProcess {
    private static final int FAILED = 90;
    /**
     * kbo removes the branch when this command ends, which it does with its input, and so with this JVM. A line there
     * names a test that has failed.
     */
    private static final String HOLD =
        ": \"${KBO_STATE_DIR:?TMPDIR is not writable}\"; printf '%s\\n' \"$KBO_BRANCH\"; read -r test || exit 0; "
            + "printf %s \"$test\" > \"$KBO_STATE_DIR/kbo-failed-test\"; exit " + FAILED;

    final String name;
    /** The first of its tests that has failed, or null. */
    volatile String failedTest;
    /** The address of each service. */
    final Map<String, String> addresses = new HashMap<>();
    final Path stateDir;
    /** Why the branch has no Schema Registry, or null if it has one. */
    final String noRegistry;
    private final Path folder;
    private final Process process;
    private final InputStream messages;

    BranchProcess(List<String> arguments, Path folder) throws IOException {
        this.folder = folder;
        var command = new ArrayList<>(List.of(Program.path().toString(), "branch", "--quiet"));
        command.addAll(arguments);
        command.addAll(List.of("--", "/bin/sh", "-c", HOLD));
        Path log = Files.createTempFile("kbo", ".log");
        try {
            process = new ProcessBuilder(command).directory(folder.toFile()).redirectError(log.toFile()).start();
            messages = Files.newInputStream(log);
        } finally {
            Files.delete(log);
        }
        var output = process.inputReader(UTF_8);
        awaitOutput(output);
        String line = output.readLine();
        if (line == null) {
            end();
            throw new KboException("kbo has started no branch", 0);
        }
        var told = (Map<?, ?>) Json.parse(line);
        for (Object one : (List<?>) told.get("endpoints")) {
            var endpoint = (Map<?, ?>) one;
            addresses.putIfAbsent((String) endpoint.get("service"), (String) endpoint.get("address"));
        }
        name = (String) told.get("name");
        stateDir = Path.of((String) told.get("state_dir"));
        noRegistry = (String) told.get("no_registry");
        System.err.print(newMessages());
    }

    /** A read cannot be interrupted, and a test's timeout should not have to wait for Kafka's start. */
    private void awaitOutput(BufferedReader output) throws IOException {
        try {
            while (!output.ready() && process.isAlive()) {
                Thread.sleep(5);
            }
        } catch (InterruptedException _) {
            process.destroy();
            messages.close();
            Thread.currentThread().interrupt();
            throw new KboException("the start of the branch was interrupted", -1);
        }
    }

    /** What a command of kbo prints of this branch. */
    String output(String verb, String... options) throws IOException {
        var command = new ArrayList<>(List.of(Program.path().toString(), verb, name, "--quiet"));
        command.addAll(List.of(options));
        Path log = Files.createTempFile("kbo", ".log");
        try {
            Process reader = new ProcessBuilder(command).directory(folder.toFile()).redirectError(log.toFile()).start();
            String text = new String(reader.getInputStream().readAllBytes(), UTF_8);
            int code = reader.onExit().join().exitValue();
            if (code != 0) {
                throw new KboException(Files.readString(log).strip(), code);
            }
            System.err.print(Files.readString(log));
            return text;
        } finally {
            Files.delete(log);
        }
    }

    void end() throws IOException {
        try (messages) {
            try (var input = process.getOutputStream()) {
                if (failedTest != null && process.isAlive()) {
                    input.write((failedTest + "\n").getBytes(UTF_8));
                }
            }
            int code = process.onExit().join().exitValue();
            String text = newMessages();
            if (code != 0 && code != FAILED) {
                throw new KboException(text.isBlank() ? "kbo has ended with " + code : text.strip(), code);
            }
            System.err.print(text);
        }
    }

    private String newMessages() throws IOException {
        return new String(messages.readAllBytes(), UTF_8);
    }
}

package org.apache.kafka.common.test;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.Socket;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Properties;
import java.util.concurrent.atomic.AtomicInteger;

/** One `klamm server` process, configured with Kafka's properties. */
final class Node {
    static final String HOST = "127.0.0.1";
    /** Each JVM has its own network namespace, so every port below the ephemeral range is free. */
    private static final AtomicInteger PORTS = new AtomicInteger();

    final int id;
    final int kafkaPort = nextPort();
    final int grpcPort = nextPort();
    final Properties properties = new Properties();
    private final int httpPort = nextPort();
    private final Path folder;
    private Process process;

    Node(int id, Path folder) {
        this.id = id;
        this.folder = folder;
    }

    private static int nextPort() {
        return 20_000 + PORTS.getAndIncrement() % 10_000;
    }

    boolean isRunning() {
        return process != null && process.isAlive();
    }

    /** Does nothing if the node runs. */
    void launch() {
        if (isRunning()) {
            return;
        }
        var file = folder.resolve(id + ".properties");
        var command = List.of(
            System.getProperty("klamm"), "server", file.toString(),
            "--set=grpc_bind=" + HOST + ":" + grpcPort, "--set=grpc_advertised=" + HOST + ":" + grpcPort,
            "--set=http_bind=" + HOST + ":" + httpPort, "--set=disk_reserve_bytes=0", "--set=journal_bytes=4194304");
        try (var output = Files.newOutputStream(file)) {
            properties.store(output, null);
            var log = ProcessBuilder.Redirect.appendTo(log().toFile());
            process = new ProcessBuilder(command).redirectErrorStream(true).redirectOutput(log).start();
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }

    /** Fails if the node has exited, for example because it refuses a setting. */
    boolean isReady() throws IOException {
        if (!isRunning()) {
            var lines = Files.readAllLines(log());
            throw new IllegalStateException("node " + id + " has exited: " + lines.get(lines.size() - 1));
        }
        try (var socket = new Socket(HOST, httpPort)) {
            socket.getOutputStream().write("GET /readyz HTTP/1.0\r\n\r\n".getBytes(StandardCharsets.US_ASCII));
            return new String(socket.getInputStream().readAllBytes(), StandardCharsets.US_ASCII).contains(" 200 ");
        } catch (IOException notListening) {
            return false;
        }
    }

    /** A controlled shutdown. */
    void stop() throws InterruptedException {
        if (isRunning()) {
            process.destroy();
            process.waitFor();
        }
    }

    void kill() throws InterruptedException {
        if (isRunning()) {
            process.destroyForcibly().waitFor();
        }
    }

    private Path log() {
        return folder.resolve(id + ".log");
    }
}

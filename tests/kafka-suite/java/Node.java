package org.apache.kafka.common.test;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.Socket;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.kafka.common.utils.Utils;
import org.apache.kafka.server.util.Csv;

/** One `klamm server` process, configured with Kafka's properties. */
public final class Node {
    public static final AtomicInteger LAUNCHES = new AtomicInteger();
    /** Tests that compare whole responses need Kafka's intervals for heartbeats and assignments. */
    public static volatile boolean hasKafkasGroupTiming;
    static final String HOST = "127.0.0.1";
    private static final String JAAS_FILE = "java.security.auth.login.config";
    /** Each JVM has its own network namespace, so every port below the ephemeral range is free. */
    private static final AtomicInteger PORTS = new AtomicInteger();

    final int id;
    final int grpcPort = nextPort();
    /** The settings as the test gave them. */
    final Map<String, String> settings = new HashMap<>();
    private final Cluster cluster;
    private final Map<String, Integer> ports = new HashMap<>();
    private final int httpPort = nextPort();
    private Process process;

    Node(int id, Cluster cluster) {
        this.id = id;
        this.cluster = cluster;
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
        LAUNCHES.incrementAndGet();
        var file = cluster.folder.resolve(id + ".properties");
        var command = new ProcessBuilder(
            System.getProperty("klamm"), "server", file.toString(),
            "--set=grpc_bind=" + HOST + ":" + grpcPort, "--set=grpc_advertised=" + HOST + ":" + grpcPort,
            "--set=http_bind=" + HOST + ":" + httpPort, "--set=disk_reserve_bytes=0", "--set=journal_bytes=4194304");
        if (hasKafkasGroupTiming) {
            var interval = settings.getOrDefault("group.consumer.heartbeat.interval.ms", "5000");
            command.command().add("--set=group_consumer_reconcile_interval_ms=" + interval);
            command.command().add("--set=group_consumer_resting_interval_ms=" + interval);
            settings.putIfAbsent("group.consumer.assignment.interval.ms", "1000");
            settings.putIfAbsent("group.streams.assignment.interval.ms", "1000");
        }
        if (System.getProperty(JAAS_FILE) != null) {
            command.environment().put("KAFKA_OPTS", "-D" + JAAS_FILE + "=" + System.getProperty(JAAS_FILE));
        }
        try (var output = Files.newOutputStream(file)) {
            properties().store(output, null);
            process = command.redirectErrorStream(true).redirectOutput(ProcessBuilder.Redirect.appendTo(log().toFile())).start();
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }

    /** The test's settings with real ports, plaintext between the nodes, and a listener for {@link Probe}. */
    private Properties properties() {
        var all = new Properties();
        all.putAll(settings);
        all.keySet().removeAll(List.of("advertised.listeners", "inter.broker.listener.name", "security.inter.broker.protocol"));
        all.putAll(cluster.sharedSettings());
        var listeners = new ArrayList<String>();
        var protocols = new HashMap<>(Csv.parseCsvMap(settings.getOrDefault("listener.security.protocol.map", "")));
        protocols.put("CONTROLLER", "PLAINTEXT");
        if (has("broker")) {
            clientListeners().keySet().forEach(name -> listeners.add(name + "://localhost:" + port(name)));
            listeners.add(Probe.LISTENER + "://localhost:" + port(Probe.LISTENER));
            protocols.put(Probe.LISTENER, hasAuthorizer() ? "SASL_PLAINTEXT" : "PLAINTEXT");
        }
        if (has("controller")) {
            listeners.add("CONTROLLER://" + HOST + ":" + grpcPort);
        }
        if (hasAuthorizer()) {
            Probe.addSuperUser(all);
        }
        all.put("node.id", Integer.toString(id));
        all.put("listeners", String.join(",", listeners));
        all.put("listener.security.protocol.map", Utils.mkString(protocols, "", "", ":", ","));
        return all;
    }

    /** The port that the test has chosen for each listener, or 0. */
    private Map<String, Integer> clientListeners() {
        var listeners = new LinkedHashMap<String, Integer>();
        for (var listener : Csv.parseCsvList(settings.get("listeners"))) {
            listeners.put(listener.split(":")[0], Integer.parseInt(listener.substring(listener.lastIndexOf(':') + 1)));
        }
        listeners.remove("CONTROLLER");
        return listeners;
    }

    synchronized int port(String listener) {
        int chosen = clientListeners().getOrDefault(listener, 0);
        return chosen > 0 ? chosen : ports.computeIfAbsent(listener, name -> nextPort());
    }

    boolean has(String role) {
        return settings.get("process.roles").contains(role);
    }

    boolean hasAuthorizer() {
        return !settings.getOrDefault("authorizer.class.name", "").isEmpty();
    }

    /** Fails if the node has exited, for example because it refuses a setting. */
    boolean isReady() throws IOException {
        if (!isRunning()) {
            var lines = Files.readAllLines(log());
            throw new IllegalStateException("node " + id + " has exited: " + lines.get(lines.size() - 1).replace(cluster.folder + "/", ""));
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
        return cluster.folder.resolve(id + ".log");
    }
}

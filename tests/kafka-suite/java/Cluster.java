package org.apache.kafka.common.test;

import java.nio.file.Path;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.ConcurrentSkipListMap;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.apache.kafka.common.config.types.Password;
import org.apache.kafka.common.utils.Utils;

/** The nodes of one test, whichever of Kafka's two kits the test uses. */
final class Cluster {
    private static final long TIMEOUT_MS = 60_000;
    /** Kafka's values for the settings whose documented defaults differ in Klamm. */
    private static final Map<String, String> KAFKA_DEFAULTS =
        Map.of("min.insync.replicas", "1", "default.replication.factor", "1", "broker.session.timeout.ms", "9000");

    final String id;
    final Path folder;
    private final Map<Integer, Node> nodes = new ConcurrentSkipListMap<>();

    Cluster(String id, Path folder) {
        this.id = id;
        this.folder = folder;
    }

    /** Adds a node, or replaces its settings. */
    Node configure(int id, Map<?, ?> settings) {
        var node = nodes.computeIfAbsent(id, unused -> new Node(id, this));
        node.settings.clear();
        settings.forEach((name, value) -> node.settings.put(name.toString(), text(value)));
        return node;
    }

    private static String text(Object value) {
        if (value instanceof Collection<?> items) {
            return items.stream().map(Cluster::text).collect(Collectors.joining(","));
        }
        return value instanceof Password password ? password.value() : value.toString();
    }

    Map<String, String> sharedSettings() {
        var shared = new HashMap<>(KAFKA_DEFAULTS);
        nodes.values().forEach(node -> shared.keySet().removeAll(node.settings.keySet()));
        var voters = withRole("controller").map(node -> node.id + "@" + Node.HOST + ":" + node.grpcPort);
        shared.put("controller.quorum.voters", voters.collect(Collectors.joining(",")));
        shared.put("controller.listener.names", "CONTROLLER");
        shared.put("cluster.id", id);
        return shared;
    }

    private Stream<Node> withRole(String role) {
        return nodes.values().stream().filter(node -> node.has(role));
    }

    void startAll() {
        start(nodes.values());
    }

    void start(Collection<Node> starting) {
        starting.forEach(Node::launch);
        starting.forEach(node -> await("node " + node.id + " is ready", node::isReady));
        awaitConsistentMetadata();
    }

    private List<Probe> probes() {
        return withRole("broker").filter(Node::isRunning).map(Probe::new).toList();
    }

    /** A running broker with the newest metadata. */
    Probe anyBroker() {
        awaitConsistentMetadata();
        return probes().stream().findFirst().orElseThrow(() -> Views.internal("a controller's state without any broker"));
    }

    /** Waits until every running broker has the newest metadata that any of them has now. */
    void awaitConsistentMetadata() {
        long newest = probes().stream().mapToLong(Probe::metadataIndex).max().orElse(0);
        await("all brokers have caught up", () -> probes().stream().allMatch(probe -> probe.metadataIndex() >= newest));
    }

    static void await(String what, Callable<Boolean> condition) {
        long deadline = System.nanoTime() + TIMEOUT_MS * 1_000_000;
        try {
            while (!condition.call()) {
                if (System.nanoTime() > deadline) {
                    throw new AssertionError("timed out waiting until " + what);
                }
                Thread.sleep(20);
            }
        } catch (Exception error) {
            throw new AssertionError("failed while waiting until " + what + ": " + error.getMessage(), error);
        }
    }

    void close() throws Exception {
        for (var node : nodes.values()) {
            node.kill();
        }
        Utils.delete(folder.toFile());
    }
}

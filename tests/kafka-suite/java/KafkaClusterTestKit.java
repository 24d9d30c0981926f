package org.apache.kafka.common.test;

import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.HashMap;
import java.util.Map;
import java.util.TreeMap;
import java.util.concurrent.Callable;
import java.util.stream.Collectors;
import kafka.server.BrokerServer;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.DescribeFeaturesOptions;
import org.apache.kafka.common.security.auth.SecurityProtocol;
import org.apache.kafka.common.utils.Utils;

/** Takes the place of Kafka's class of this name on the class path, and starts Klamm's nodes instead of Kafka's. */
public class KafkaClusterTestKit implements AutoCloseable {
    private static final long TIMEOUT_MS = 60_000;
    /** Kafka's values for the settings whose documented defaults differ in Klamm. */
    private static final Map<String, String> KAFKA_DEFAULTS =
        Map.of("min.insync.replicas", "1", "default.replication.factor", "1");
    private static final String PLAIN_LOGIN = "org.apache.kafka.common.security.plain.PlainLoginModule required";

    private final TestKitNodes layout;
    private final Map<Integer, Node> nodes = new TreeMap<>();
    private final Map<Integer, BrokerServer> brokers = new TreeMap<>();
    private Admin admin;

    public static class Builder {
        private final TestKitNodes layout;
        private final Map<String, String> settings = new HashMap<>();

        public Builder(TestKitNodes layout) {
            this.layout = layout;
        }

        public Builder setConfigProp(String key, Object value) {
            settings.put(key, value.toString());
            return this;
        }

        public KafkaClusterTestKit build() throws Exception {
            return new KafkaClusterTestKit(layout, settings);
        }
    }

    private KafkaClusterTestKit(TestKitNodes layout, Map<String, String> settings) throws Exception {
        this.layout = layout;
        var folder = Files.createDirectories(Path.of(layout.baseDirectory()));
        var planned = new TreeMap<>(layout.controllerNodes());
        planned.putAll(layout.brokerNodes());
        planned.keySet().forEach(id -> nodes.put(id, new Node(id, folder)));
        KAFKA_DEFAULTS.forEach((name, value) -> {
            if (planned.values().stream().noneMatch(plan -> plan.propertyOverrides().containsKey(name))) {
                settings.putIfAbsent(name, value);
            }
        });
        planned.forEach((id, plan) -> {
            var node = nodes.get(id);
            node.properties.putAll(placeInCluster(node, plan));
            node.properties.putAll(settings);
            node.properties.putAll(plan.propertyOverrides());
        });
        layout.brokerNodes().keySet().forEach(id -> brokers.put(id, BrokerView.of(this, nodes.get(id))));
    }

    private Map<String, String> placeInCluster(Node node, TestKitNode plan) {
        var listener = layout.brokerListenerName().value();
        var roles = new TreeMap<String, String>();
        if (layout.brokerNodes().containsKey(node.id)) {
            roles.put("broker", listener + "://localhost:" + node.kafkaPort);
        }
        if (layout.controllerNodes().containsKey(node.id)) {
            roles.put("controller", "CONTROLLER://" + Node.HOST + ":" + node.grpcPort);
        }
        var voters = layout.controllerNodes().keySet().stream().map(id -> id + "@" + Node.HOST + ":" + nodes.get(id).grpcPort);
        var settings = new HashMap<>(Map.of(
            "node.id", Integer.toString(node.id),
            "cluster.id", layout.clusterId(),
            "process.roles", String.join(",", roles.keySet()),
            "listeners", String.join(",", roles.values()),
            "listener.security.protocol.map", "CONTROLLER:PLAINTEXT," + listener + ":" + layout.brokerListenerProtocol(),
            "controller.listener.names", "CONTROLLER",
            "controller.quorum.voters", voters.collect(Collectors.joining(",")),
            "log.dirs", String.join(",", plan.logDataDirectories())));
        if (hasLogin()) {
            var users = " user_%s=\"%s\" user_%s=\"%s\";".formatted(
                JaasUtils.KAFKA_PLAIN_ADMIN, JaasUtils.KAFKA_PLAIN_ADMIN_PASSWORD,
                JaasUtils.KAFKA_PLAIN_USER1, JaasUtils.KAFKA_PLAIN_USER1_PASSWORD);
            settings.put("listener.name." + listener.toLowerCase() + ".plain.sasl.jaas.config", PLAIN_LOGIN + users);
            settings.put("sasl.enabled.mechanisms", "PLAIN");
            settings.put("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer");
            settings.put("super.users", "User:" + JaasUtils.KAFKA_PLAIN_ADMIN);
        }
        return settings;
    }

    private boolean hasLogin() {
        return layout.brokerListenerProtocol() == SecurityProtocol.SASL_PLAINTEXT;
    }

    /** Klamm formats its directories by itself. */
    public void format() {}

    public void startup() {
        nodes.values().forEach(Node::launch);
        nodes.values().forEach(node -> await("node " + node.id + " is ready", node::isReady));
        waitForReadyBrokers();
    }

    void restart(Node node) {
        node.launch();
        await("node " + node.id + " is ready", node::isReady);
        awaitConsistentMetadata();
    }

    public void waitForReadyBrokers() {
        await("all brokers are unfenced", () -> admin().describeCluster().nodes().get().size() == brokers.size());
        awaitConsistentMetadata();
    }

    /** Waits until every running broker has the newest metadata that any of them has now. */
    public void awaitConsistentMetadata() {
        var running = brokers.keySet().stream().filter(id -> nodes.get(id).isRunning()).toList();
        var indexes = new HashMap<Integer, Long>();
        running.forEach(id -> await("broker " + id + " answers", () -> indexes.put(id, metadataIndex(id)) == null));
        long newest = indexes.values().stream().max(Long::compare).orElse(0L);
        running.forEach(id -> await("broker " + id + " has caught up", () -> metadataIndex(id) >= newest));
    }

    /** Klamm reports the index of its metadata as the epoch of its features. */
    private long metadataIndex(int broker) throws Exception {
        var features = admin().describeFeatures(new DescribeFeaturesOptions().nodeId(broker));
        return features.featureMetadata().get().finalizedFeaturesEpoch().orElseThrow();
    }

    public static void await(String what, Callable<Boolean> condition) {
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

    /** The kit's own client, which callers must not close. */
    public synchronized Admin admin() {
        if (admin == null) {
            var settings = new HashMap<String, Object>(Map.of("bootstrap.servers", bootstrapServers(), "client.id", "kit"));
            if (hasLogin()) {
                var user = " username=\"%s\" password=\"%s\";".formatted(
                    JaasUtils.KAFKA_PLAIN_ADMIN, JaasUtils.KAFKA_PLAIN_ADMIN_PASSWORD);
                settings.putAll(Map.of(
                    "security.protocol", "SASL_PLAINTEXT", "sasl.mechanism", "PLAIN", "sasl.jaas.config", PLAIN_LOGIN + user));
            }
            admin = Admin.create(settings);
        }
        return admin;
    }

    /** Forgets the connections and the metadata of the kit's client, which a stopped broker has made stale. */
    synchronized void closeAdmin() {
        if (admin != null) {
            admin.close(Duration.ofSeconds(5));
            admin = null;
        }
    }

    public String bootstrapServers() {
        return brokers.keySet().stream().map(id -> "localhost:" + nodes.get(id).kafkaPort).collect(Collectors.joining(","));
    }

    public Map<Integer, BrokerServer> brokers() {
        return brokers;
    }

    public TestKitNodes nodes() {
        return layout;
    }

    public MockFaultHandler nonFatalFaultHandler() {
        return new MockFaultHandler("unused");
    }

    @Override
    public void close() throws Exception {
        closeAdmin();
        for (var node : nodes.values()) {
            node.kill();
        }
        Utils.delete(Path.of(layout.baseDirectory()).toFile());
    }
}

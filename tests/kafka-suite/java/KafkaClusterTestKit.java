package org.apache.kafka.common.test;

import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.stream.Collectors;
import kafka.server.BrokerServer;
import kafka.server.ControllerServer;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.common.security.auth.SecurityProtocol;

/** Takes the place of Kafka's class of this name on the class path, and starts Klamm's nodes instead of Kafka's. */
public class KafkaClusterTestKit implements AutoCloseable {
    final Cluster cluster;
    private final TestKitNodes layout;
    private final Map<Integer, BrokerServer> brokers = new TreeMap<>();
    private final Map<Integer, ControllerServer> controllers = new TreeMap<>();

    public static class Builder {
        private final TestKitNodes layout;
        private final Map<String, Object> settings = new HashMap<>();

        public Builder(TestKitNodes layout) {
            this.layout = layout;
        }

        public Builder setConfigProp(String key, Object value) {
            settings.put(key, value);
            return this;
        }

        public KafkaClusterTestKit build() throws Exception {
            return new KafkaClusterTestKit(layout, settings);
        }
    }

    private KafkaClusterTestKit(TestKitNodes layout, Map<String, Object> common) throws Exception {
        this.layout = layout;
        cluster = new Cluster(layout.clusterId(), Files.createDirectories(Path.of(layout.baseDirectory())));
        var planned = new TreeMap<>(layout.controllerNodes());
        planned.putAll(layout.brokerNodes());
        planned.forEach((id, plan) -> {
            var settings = new HashMap<String, Object>(placeInCluster(plan));
            settings.putAll(common);
            settings.putAll(plan.propertyOverrides());
            var node = cluster.configure(id, settings);
            if (node.has("broker")) {
                brokers.put(id, new Views(cluster, node).broker(() -> cluster.start(List.of(node))));
            }
            if (node.has("controller")) {
                controllers.put(id, new Views(cluster, node).controller());
            }
        });
    }

    private Map<String, String> placeInCluster(TestKitNode plan) {
        var listener = layout.brokerListenerName().value();
        var roles = new TreeMap<String, String>();
        if (layout.brokerNodes().containsKey(plan.id())) {
            roles.put("broker", listener + "://localhost:0");
        }
        if (layout.controllerNodes().containsKey(plan.id())) {
            roles.put("controller", "CONTROLLER://localhost:0");
        }
        var settings = new HashMap<>(Map.of(
            "process.roles", String.join(",", roles.keySet()),
            "listeners", String.join(",", roles.values()),
            "listener.security.protocol.map", "CONTROLLER:PLAINTEXT," + listener + ":" + layout.brokerListenerProtocol(),
            "inter.broker.listener.name", listener,
            "log.dirs", String.join(",", plan.logDataDirectories())));
        if (hasLogin()) {
            var users = " user_%s=\"%s\" user_%s=\"%s\";".formatted(
                JaasUtils.KAFKA_PLAIN_ADMIN, JaasUtils.KAFKA_PLAIN_ADMIN_PASSWORD,
                JaasUtils.KAFKA_PLAIN_USER1, JaasUtils.KAFKA_PLAIN_USER1_PASSWORD);
            settings.put("listener.name." + listener.toLowerCase() + ".plain.sasl.jaas.config", Probe.PLAIN_LOGIN + users);
            settings.put("sasl.enabled.mechanisms", "PLAIN");
            settings.put("sasl.mechanism.inter.broker.protocol", "PLAIN");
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
        cluster.startAll();
        waitForReadyBrokers();
    }

    public void waitForReadyBrokers() {
        Cluster.await("all brokers are unfenced", () -> brokers.isEmpty() || cluster.anyBroker().metadata().brokers().size() == brokers.size());
        cluster.awaitConsistentMetadata();
    }

    public Admin admin() {
        return admin(Map.of());
    }

    public Admin admin(Map<String, Object> overrides) {
        return admin(overrides, false);
    }

    public Admin admin(Map<String, Object> overrides, boolean asksControllers) {
        var settings = new HashMap<String, Object>(
            asksControllers ? Map.of("bootstrap.controllers", bootstrapControllers()) : Map.of("bootstrap.servers", bootstrapServers()));
        settings.putAll(hasLogin() ? Probe.login(JaasUtils.KAFKA_PLAIN_ADMIN, JaasUtils.KAFKA_PLAIN_ADMIN_PASSWORD) : Map.of());
        settings.putAll(overrides);
        return Admin.create(settings);
    }

    public String bootstrapServers() {
        var ports = brokers.values().stream().map(broker -> broker.boundPort(layout.brokerListenerName()));
        return ports.map(port -> "localhost:" + port).collect(Collectors.joining(","));
    }

    public String bootstrapControllers() {
        throw new AssertionError("Klamm's controllers have no Kafka listener");
    }

    public Map<Integer, ControllerServer> controllers() {
        return controllers;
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
        cluster.close();
    }
}

package org.apache.kafka.common.test;

import java.util.Collection;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.TreeMap;
import kafka.server.ControllerServer;
import kafka.server.KafkaBroker;
import org.apache.kafka.clients.consumer.GroupProtocol;
import org.apache.kafka.common.network.ListenerName;
import org.apache.kafka.common.test.api.ClusterConfig;
import org.apache.kafka.common.test.api.Type;
import org.apache.kafka.common.utils.Utils;
import org.apache.kafka.server.fault.FaultHandlerException;

/** The cluster that a `@ClusterTest` sees. */
public class KlammInstance implements ClusterInstance {
    private final ClusterConfig config;
    private final Type type;
    private final KafkaClusterTestKit kit;
    private boolean isStarted;
    private boolean isStopped;

    public KlammInstance(ClusterConfig config, Type type) {
        this.config = config;
        this.type = type;
        var layout = new TestKitNodes.Builder()
            .setCombined(type == Type.CO_KRAFT)
            .setNumControllerNodes(config.numControllers())
            .setNumBrokerNodes(config.numBrokers())
            .setNumDisksPerBroker(config.numDisksPerBroker())
            .setBrokerListenerName(config.brokerListenerName())
            .setBrokerSecurityProtocol(config.brokerSecurityProtocol())
            .setPerServerProperties(config.perServerOverrideProperties());
        var builder = new KafkaClusterTestKit.Builder(layout.build());
        config.serverProperties().forEach(builder::setConfigProp);
        try {
            kit = builder.build();
        } catch (Exception error) {
            throw new IllegalStateException(error);
        }
    }

    @Override
    public void start() {
        if (!isStarted) {
            isStarted = true;
            kit.startup();
        }
    }

    @Override
    public void stop() {
        isStopped = true;
        Utils.closeQuietly(kit, "the cluster");
    }

    @Override
    public void ensureConsistentMetadata(Collection<KafkaBroker> brokers, Collection<ControllerServer> controllers) {
        kit.cluster.awaitConsistentMetadata();
    }

    @Override public void waitForReadyBrokers() { kit.waitForReadyBrokers(); }
    @Override public void shutdownBroker(int id) { kit.brokers().get(id).shutdown(); }
    @Override public void startBroker(int id) { kit.brokers().get(id).startup(); }
    @Override public boolean started() { return isStarted; }
    @Override public boolean stopped() { return isStopped; }
    @Override public Type type() { return type; }
    @Override public ClusterConfig config() { return config; }
    @Override public String clusterId() { return kit.nodes().clusterId(); }
    @Override public String bootstrapServers() { return kit.bootstrapServers(); }
    @Override public ListenerName clientListener() { return config.brokerListenerName(); }
    @Override public ListenerName controllerListenerName() { return config.controllerListenerName(); }
    @Override public Map<Integer, KafkaBroker> brokers() { return new TreeMap<>(kit.brokers()); }
    @Override public Set<Integer> controllerIds() { return kit.nodes().controllerNodes().keySet(); }
    @Override public Set<GroupProtocol> supportedGroupProtocols() { return Set.of(GroupProtocol.values()); }
    @Override public Optional<FaultHandlerException> firstFatalException() { return Optional.empty(); }
    @Override public Optional<FaultHandlerException> firstNonFatalException() { return Optional.empty(); }
    @Override public Map<Integer, ControllerServer> controllers() { return kit.controllers(); }
    @Override public String bootstrapControllers() { return kit.bootstrapControllers(); }
}

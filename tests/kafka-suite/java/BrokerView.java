package org.apache.kafka.common.test;

import java.util.HashMap;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.ExecutionException;
import kafka.server.BrokerServer;
import kafka.server.KafkaConfig;
import org.apache.kafka.common.TopicPartitionInfo;
import org.apache.kafka.common.errors.UnknownTopicOrPartitionException;
import org.apache.kafka.metadata.BrokerState;
import org.apache.kafka.metadata.KRaftMetadataCache;
import org.apache.kafka.metadata.LeaderAndIsr;
import org.mockito.Mockito;
import org.mockito.invocation.InvocationOnMock;
import org.mockito.stubbing.Answer;

/** Answers the calls that tests make on a broker's object, as far as a process and the Kafka protocol allow. */
public final class BrokerView {
    private final KafkaClusterTestKit kit;
    private final Node node;

    private BrokerView(KafkaClusterTestKit kit, Node node) {
        this.kit = kit;
        this.node = node;
    }

    static BrokerServer of(KafkaClusterTestKit kit, Node node) {
        return stub(BrokerServer.class, new BrokerView(kit, node)::ofBroker);
    }

    /** A test that gets this error needs Kafka's own broker in its JVM. */
    public static AssertionError internal(String what) {
        return new AssertionError("the test uses " + what + ", which only Kafka's own nodes have");
    }

    private static <T> T stub(Class<T> type, Answer<Object> answer) {
        return Mockito.mock(type, Mockito.withSettings().stubOnly().defaultAnswer(answer));
    }

    private Object ofBroker(InvocationOnMock call) throws Exception {
        var name = call.getMethod().getName();
        switch (name) {
            case "startup" -> kit.restart(node);
            case "shutdown", "awaitShutdown" -> {
                node.stop();
                kit.closeAdmin();
            }
            default -> {
                return switch (name) {
                    case "isShutdown" -> !node.isRunning();
                    case "brokerState" -> node.isRunning() ? BrokerState.RUNNING : BrokerState.NOT_RUNNING;
                    case "boundPort" -> node.kafkaPort;
                    case "config" -> config();
                    case "metadataCache" -> stub(KRaftMetadataCache.class, this::ofMetadata);
                    case "toString" -> "broker " + node.id;
                    default -> throw internal(name + "()");
                };
            }
        }
        return null;
    }

    /** Kafka's check of the settings demands a listener for replication, which Klamm does not use. */
    private KafkaConfig config() {
        var settings = new HashMap<>(node.properties);
        settings.put("inter.broker.listener.name", kit.nodes().brokerListenerName().value());
        return new KafkaConfig(settings, false);
    }

    private Object ofMetadata(InvocationOnMock call) throws Exception {
        return switch (call.getMethod().getName()) {
            case "getAliveBrokerNodes" -> List.copyOf(kit.admin().describeCluster().nodes().get());
            case "numPartitions" -> partitions(kit, call.getArgument(0)).map(List::size);
            case "getLeaderAndIsr" -> partitions(kit, call.getArgument(0))
                .flatMap(all -> all.stream().filter(one -> one.partition() == call.<Integer>getArgument(1)).findAny())
                .map(one -> new LeaderAndIsr(
                    one.leader() == null ? -1 : one.leader().id(), one.isr().stream().map(replica -> replica.id()).toList()));
            default -> throw internal("metadataCache()." + call.getMethod().getName() + "()");
        };
    }

    /** Empty if the topic does not exist. Every running broker has these metadata or newer ones. */
    public static Optional<List<TopicPartitionInfo>> partitions(KafkaClusterTestKit kit, String topic) throws Exception {
        try {
            return Optional.of(kit.admin().describeTopics(List.of(topic)).allTopicNames().get().get(topic).partitions());
        } catch (ExecutionException error) {
            if (error.getCause() instanceof UnknownTopicOrPartitionException) {
                return Optional.empty();
            }
            throw error;
        } finally {
            kit.awaitConsistentMetadata();
        }
    }
}

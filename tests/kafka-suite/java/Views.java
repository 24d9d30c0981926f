package org.apache.kafka.common.test;

import java.io.File;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.stream.Collectors;
import kafka.cluster.Partition;
import kafka.log.LogManager;
import kafka.network.SocketServer;
import kafka.server.BrokerServer;
import kafka.server.ControllerServer;
import kafka.server.KafkaApis;
import kafka.server.KafkaConfig;
import kafka.server.ReplicaManager;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.acl.AclBinding;
import org.apache.kafka.common.acl.AclBindingFilter;
import org.apache.kafka.common.internals.Plugin;
import org.apache.kafka.common.network.ListenerName;
import org.apache.kafka.common.requests.ListOffsetsRequest;
import org.apache.kafka.common.utils.Utils;
import org.apache.kafka.controller.Controller;
import org.apache.kafka.controller.ResultOrError;
import org.apache.kafka.coordinator.group.GroupCoordinator;
import org.apache.kafka.metadata.BrokerState;
import org.apache.kafka.metadata.KRaftMetadataCache;
import org.apache.kafka.metadata.LeaderAndIsr;
import org.apache.kafka.metadata.LeaderRecoveryState;
import org.apache.kafka.server.BrokerLifecycleManager;
import org.apache.kafka.server.authorizer.Authorizer;
import org.apache.kafka.storage.internals.log.ProducerStateEntry;
import org.apache.kafka.storage.internals.log.ProducerStateManager;
import org.apache.kafka.storage.internals.log.UnifiedLog;
import org.junit.jupiter.api.function.Executable;
import org.mockito.Mockito;
import org.mockito.stubbing.Answer;
import scala.Option;
import scala.jdk.javaapi.CollectionConverters;
import scala.jdk.javaapi.OptionConverters;

/** Answers the calls that tests make on the objects of Kafka's nodes, as far as a process and the Kafka protocol allow. */
final class Views {
    private final Cluster cluster;
    private final Node node;
    private final Probe probe;
    private KafkaConfig config;

    Views(Cluster cluster, Node node) {
        this.cluster = cluster;
        this.node = node;
        this.probe = new Probe(node);
    }

    /** A test that gets this error needs Kafka's own nodes in its JVM. */
    static AssertionError internal(String what) {
        return new AssertionError("the test uses " + what + ", which only Kafka's own nodes have");
    }

    /** An object whose methods have the given answers, or else fail. */
    static <T> T stub(Class<T> type, Map<String, Answer<?>> answers) {
        return Mockito.mock(type, Mockito.withSettings().stubOnly().defaultAnswer(call -> {
            var name = call.getMethod().getName();
            if (answers.containsKey(name)) {
                return answers.get(name).answer(call);
            } else if (name.equals("toString")) {
                return type.getSimpleName();
            } else if (name.contains("$default$")) {
                // Scala asks the object for the default value of a parameter.
                return call.callRealMethod();
            }
            throw internal(type.getSimpleName() + "." + name + "()");
        }));
    }

    static Answer<Object> doing(Executable action) {
        return call -> {
            action.execute();
            return null;
        };
    }

    private Map<String, Answer<?>> ofAnyNode() {
        return new HashMap<>(Map.of(
            "shutdown", doing(node::stop),
            "awaitShutdown", doing(node::stop),
            "clusterId", call -> cluster.id,
            "config", call -> config(),
            "authorizerPlugin", call -> authorizer()));
    }

    BrokerServer broker(Executable start) {
        var answers = ofAnyNode();
        answers.put("startup", doing(start));
        answers.put("isShutdown", call -> !node.isRunning());
        answers.put("brokerState", call -> node.isRunning() ? BrokerState.RUNNING : BrokerState.NOT_RUNNING);
        answers.put("boundPort", call -> node.port(call.<ListenerName>getArgument(0).value()));
        answers.put("socketServer", call -> stub(SocketServer.class, answers));
        answers.put("dataPlaneRequestProcessor", call -> stub(KafkaApis.class, answers));
        answers.put("lifecycleManager", call -> stub(BrokerLifecycleManager.class, Map.of(
            "initialUnfenceFuture", unused -> CompletableFuture.completedFuture(null))));
        answers.put("brokerId", call -> node.id);
        answers.put("metadataCache", call -> metadataCache());
        answers.put("replicaManager", call -> replicaManager());
        answers.put("logManager", call -> logManager());
        answers.put("groupCoordinator", call -> stub(GroupCoordinator.class, Map.of(
            "groupMetadataTopicConfigs", unused -> Utils.mkProperties(Map.of("cleanup.policy", "compact")))));
        return stub(BrokerServer.class, answers);
    }

    ControllerServer controller() {
        var answers = ofAnyNode();
        answers.put("startup", doing(node::launch));
        answers.put("controller", call -> stub(Controller.class, Map.of(
            "findAllTopicIds", unused -> CompletableFuture.completedFuture(topicIds()),
            "findTopicIds", find -> CompletableFuture.completedFuture(find.<Collection<String>>getArgument(1).stream()
                .collect(Collectors.toMap(name -> name, name -> ResultOrError.of(topicIds().get(name))))))));
        return stub(ControllerServer.class, answers);
    }

    private Map<String, Uuid> topicIds() {
        var topics = cluster.anyBroker().metadata().data().topics().stream();
        return topics.collect(Collectors.toMap(topic -> topic.name(), topic -> topic.topicId()));
    }

    private KafkaConfig config() {
        if (config == null) {
            var settings = new HashMap<>(cluster.sharedSettings());
            settings.putAll(node.settings);
            settings.put("node.id", Integer.toString(node.id));
            // Tests then skip the unstable request versions, which Klamm never serves.
            settings.put("unstable.api.versions.enable", "false");
            config = new KafkaConfig(settings, false);
        }
        return config;
    }

    private Option<Plugin<Authorizer>> authorizer() {
        var authorizer = stub(Authorizer.class, Map.of(
            "acls", call -> cluster.anyBroker().acls(call.getArgument(0)),
            "createAcls", call -> call.<List<AclBinding>>getArgument(1).stream()
                .map(cluster.anyBroker()::createAcl).map(CompletableFuture::completedFuture).toList(),
            "deleteAcls", call -> call.<List<AclBindingFilter>>getArgument(1).stream()
                .map(cluster.anyBroker()::deleteAcls).map(CompletableFuture::completedFuture).toList()));
        return Option.when(node.hasAuthorizer(), () -> Plugin.wrapInstance(authorizer, null, "authorizer"));
    }

    private KRaftMetadataCache metadataCache() {
        return stub(KRaftMetadataCache.class, Map.of(
            "getAliveBrokerNodes", call -> List.copyOf(probe.metadata().brokers()),
            "hasAliveBroker", call -> probe.metadata().brokersById().containsKey(call.getArgument(0)),
            "contains", call -> (call.getArgument(0) instanceof TopicPartition partition
                ? probe.partition(partition) : probe.topic(call.getArgument(0))).isPresent(),
            "getTopicId", call -> probe.topic(call.getArgument(0)).map(topic -> topic.topicId()).orElse(Uuid.ZERO_UUID),
            "numPartitions", call -> probe.topic(call.getArgument(0)).map(topic -> topic.partitions().size()),
            "getPartitionLeaderEndpoint", call -> probe.partition(new TopicPartition(call.getArgument(0), call.getArgument(1)))
                .map(one -> probe.metadata().brokersById().get(one.leaderId())),
            "getLeaderAndIsr", call -> probe.partition(new TopicPartition(call.getArgument(0), call.getArgument(1)))
                .map(one -> new LeaderAndIsr(one.leaderId(), one.leaderEpoch(), one.isrNodes(), LeaderRecoveryState.RECOVERED, 0))));
    }

    private ReplicaManager replicaManager() {
        return stub(ReplicaManager.class, Map.of(
            "metadataCache", call -> metadataCache(),
            "logManager", call -> logManager(),
            "getLog", call -> log(call.getArgument(0)),
            "localLog", call -> log(call.getArgument(0)),
            "localLogOrException", call -> log(call.getArgument(0)).get(),
            "onlinePartition", call -> log(call.getArgument(0)).flatMap(log -> partition(call.getArgument(0), log))));
    }

    private LogManager logManager() {
        return stub(LogManager.class, Map.of(
            "getLog", call -> log(call.getArgument(0)),
            "liveLogDirs", call -> CollectionConverters.asScala(config().logDirs().stream().map(File::new).toList())));
    }

    private Option<Partition> partition(TopicPartition partition, UnifiedLog log) {
        return OptionConverters.toScala(probe.partition(partition)).map(state -> stub(Partition.class, Map.of(
            "getLeaderEpoch", call -> state.leaderEpoch(),
            "isLeader", call -> state.leaderId() == node.id,
            "leaderReplicaIdOpt", call -> Option.apply(state.leaderId()),
            "leaderIdIfLocal", call -> Option.when(state.leaderId() == node.id, () -> node.id),
            "leaderLogIfLocal", call -> Option.when(state.leaderId() == node.id, () -> log))));
    }

    private Option<UnifiedLog> log(TopicPartition partition) {
        Optional<String> found = node.isRunning() ? probe.directory(partition) : Optional.empty();
        return OptionConverters.toScala(found).map(directory -> stub(UnifiedLog.class, Map.of(
            "dir", call -> new File(directory, partition.toString()),
            "logStartOffset", call -> probe.offset(partition, ListOffsetsRequest.EARLIEST_TIMESTAMP),
            "logEndOffset", call -> probe.offset(partition, ListOffsetsRequest.LATEST_TIMESTAMP),
            "highWatermark", call -> probe.highWatermark(partition),
            "producerStateManager", call -> stub(ProducerStateManager.class, Map.of("activeProducers", unused -> producers(partition))))));
    }

    private Map<Long, ProducerStateEntry> producers(TopicPartition partition) {
        return probe.producers(partition).stream().collect(Collectors.toMap(
            producer -> producer.producerId(),
            producer -> stub(ProducerStateEntry.class, Map.of(
                "producerId", call -> producer.producerId(),
                "producerEpoch", call -> (short) producer.producerEpoch()))));
    }
}

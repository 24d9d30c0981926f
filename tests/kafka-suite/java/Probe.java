package org.apache.kafka.common.test;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.Socket;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Properties;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.acl.AclBinding;
import org.apache.kafka.common.acl.AclBindingFilter;
import org.apache.kafka.common.message.CreateAclsRequestData;
import org.apache.kafka.common.message.DeleteAclsRequestData;
import org.apache.kafka.common.message.DescribeLogDirsRequestData;
import org.apache.kafka.common.message.DescribeProducersRequestData;
import org.apache.kafka.common.message.DescribeProducersResponseData;
import org.apache.kafka.common.message.ListOffsetsRequestData;
import org.apache.kafka.common.message.MetadataResponseData.MetadataResponsePartition;
import org.apache.kafka.common.message.MetadataResponseData.MetadataResponseTopic;
import org.apache.kafka.common.message.SaslAuthenticateRequestData;
import org.apache.kafka.common.message.SaslHandshakeRequestData;
import org.apache.kafka.common.protocol.ApiKeys;
import org.apache.kafka.common.protocol.Errors;
import org.apache.kafka.common.requests.AbstractRequest;
import org.apache.kafka.common.requests.AbstractResponse;
import org.apache.kafka.common.requests.ApiVersionsRequest;
import org.apache.kafka.common.requests.ApiVersionsResponse;
import org.apache.kafka.common.requests.CreateAclsRequest;
import org.apache.kafka.common.requests.DeleteAclsRequest;
import org.apache.kafka.common.requests.DeleteAclsResponse;
import org.apache.kafka.common.requests.DescribeAclsRequest;
import org.apache.kafka.common.requests.DescribeAclsResponse;
import org.apache.kafka.common.requests.DescribeLogDirsRequest;
import org.apache.kafka.common.requests.DescribeLogDirsResponse;
import org.apache.kafka.common.requests.DescribeProducersRequest;
import org.apache.kafka.common.requests.DescribeProducersResponse;
import org.apache.kafka.common.requests.FetchRequest;
import org.apache.kafka.common.requests.FetchResponse;
import org.apache.kafka.common.requests.ListOffsetsRequest;
import org.apache.kafka.common.requests.ListOffsetsResponse;
import org.apache.kafka.common.requests.MetadataRequest;
import org.apache.kafka.common.requests.MetadataResponse;
import org.apache.kafka.common.requests.SaslAuthenticateRequest;
import org.apache.kafka.common.requests.SaslHandshakeRequest;
import org.apache.kafka.common.utils.Utils;
import org.apache.kafka.server.IntegrationTestUtils;
import org.apache.kafka.server.authorizer.AclCreateResult;
import org.apache.kafka.server.authorizer.AclDeleteResult;

/** Asks one broker about its state, through a listener that the test does not use and as a super user. */
record Probe(Node node) {
    static final String LISTENER = "PROBE";
    static final String PLAIN_LOGIN = "org.apache.kafka.common.security.plain.PlainLoginModule required";
    private static final int TIMEOUT_MS = 60_000;
    /** The last version of Fetch with topic names. */
    private static final short FETCH_VERSION = 12;

    static void addSuperUser(Properties settings) {
        settings.put("listener.name.probe.sasl.enabled.mechanisms", "PLAIN");
        settings.put("listener.name.probe.plain.sasl.jaas.config", PLAIN_LOGIN + " user_probe=\"probe\";");
        settings.merge("super.users", "User:probe", (others, probe) -> others + ";" + probe);
    }

    static Map<String, String> login(String user, String password) {
        var module = PLAIN_LOGIN + " username=\"%s\" password=\"%s\";".formatted(user, password);
        return Map.of("security.protocol", "SASL_PLAINTEXT", "sasl.mechanism", "PLAIN", "sasl.jaas.config", module);
    }

    Properties clientSettings() {
        var settings = new Properties();
        settings.put("bootstrap.servers", Node.HOST + ":" + node.port(LISTENER));
        settings.putAll(node.hasAuthorizer() ? login("probe", "probe") : Map.of());
        return settings;
    }

    /** Klamm reports the index of its metadata as the epoch of its features. */
    long metadataIndex() {
        ApiVersionsResponse response = ask(new ApiVersionsRequest.Builder().build());
        return response.data().finalizedFeaturesEpoch();
    }

    MetadataResponse metadata() {
        return ask(MetadataRequest.Builder.allTopics().build());
    }

    Optional<MetadataResponseTopic> topic(String name) {
        return Optional.ofNullable(metadata().data().topics().find(name));
    }

    Optional<MetadataResponsePartition> partition(TopicPartition wanted) {
        var all = topic(wanted.topic()).stream().flatMap(topic -> topic.partitions().stream());
        return all.filter(one -> one.partitionIndex() == wanted.partition()).findAny();
    }

    /** Empty if the broker has no such replica. */
    Optional<String> directory(TopicPartition wanted) {
        DescribeLogDirsResponse response = ask(new DescribeLogDirsRequest.Builder(new DescribeLogDirsRequestData().setTopics(null)).build());
        return response.data().results().stream()
            .filter(directory -> directory.topics().stream()
                .filter(topic -> topic.name().equals(wanted.topic()))
                .flatMap(topic -> topic.partitions().stream())
                .anyMatch(one -> one.partitionIndex() == wanted.partition() && !one.isFutureKey()))
            .map(directory -> directory.logDir()).findAny();
    }

    /** The replica's own offset for a timestamp of ListOffsets, also on a follower. */
    long offset(TopicPartition wanted, long timestamp) {
        var partition = new ListOffsetsRequestData.ListOffsetsPartition().setPartitionIndex(wanted.partition()).setTimestamp(timestamp);
        var topic = new ListOffsetsRequestData.ListOffsetsTopic().setName(wanted.topic()).setPartitions(List.of(partition));
        var request = ListOffsetsRequest.Builder.forReplica(ApiKeys.LIST_OFFSETS.latestVersion(), ListOffsetsRequest.DEBUGGING_REPLICA_ID);
        ListOffsetsResponse response = ask(request.setTargetTimes(List.of(topic)).build());
        return response.topics().get(0).partitions().get(0).offset();
    }

    long highWatermark(TopicPartition wanted) {
        long start = offset(wanted, ListOffsetsRequest.EARLIEST_TIMESTAMP);
        var position = new FetchRequest.PartitionData(Uuid.ZERO_UUID, start, -1, 1, Optional.empty());
        FetchResponse response = ask(FetchRequest.Builder.forConsumer(FETCH_VERSION, 0, 0, Map.of(wanted, position)).build());
        return response.data().responses().get(0).partitions().get(0).highWatermark();
    }

    List<DescribeProducersResponseData.ProducerState> producers(TopicPartition wanted) {
        var request = new DescribeProducersRequest.Builder(new DescribeProducersRequestData());
        request.addTopic(wanted.topic()).partitionIndexes().add(wanted.partition());
        DescribeProducersResponse response = ask(request.build());
        return response.data().topics().get(0).partitions().get(0).activeProducers();
    }

    List<AclBinding> acls(AclBindingFilter filter) {
        DescribeAclsResponse response = ask(new DescribeAclsRequest.Builder(filter).build());
        return DescribeAclsResponse.aclBindings(response.acls());
    }

    AclCreateResult createAcl(AclBinding acl) {
        var data = new CreateAclsRequestData().setCreations(List.of(CreateAclsRequest.aclCreation(acl)));
        ask(new CreateAclsRequest.Builder(data).build()).errorCounts().keySet().forEach(Errors::maybeThrow);
        return AclCreateResult.SUCCESS;
    }

    AclDeleteResult deleteAcls(AclBindingFilter filter) {
        var data = new DeleteAclsRequestData().setFilters(List.of(DeleteAclsRequest.deleteAclsFilter(filter)));
        DeleteAclsResponse response = ask(new DeleteAclsRequest.Builder(data).build());
        response.errorCounts().keySet().forEach(Errors::maybeThrow);
        var deleted = response.filterResults().get(0).matchingAcls().stream().map(DeleteAclsResponse::aclBinding);
        return new AclDeleteResult(deleted.map(AclDeleteResult.AclBindingDeleteResult::new).toList());
    }

    private <T extends AbstractResponse> T ask(AbstractRequest request) {
        if (!node.isRunning()) {
            throw Views.internal("the memory of a stopped broker");
        }
        try (var socket = new Socket(Node.HOST, node.port(LISTENER))) {
            socket.setSoTimeout(TIMEOUT_MS);
            socket.setTcpNoDelay(true);
            if (node.hasAuthorizer()) {
                var mechanism = new SaslHandshakeRequestData().setMechanism("PLAIN");
                IntegrationTestUtils.sendAndReceive(new SaslHandshakeRequest.Builder(mechanism).build(), socket);
                var password = new SaslAuthenticateRequestData().setAuthBytes(Utils.utf8("\0probe\0probe"));
                IntegrationTestUtils.sendAndReceive(new SaslAuthenticateRequest.Builder(password).build(), socket);
            }
            return IntegrationTestUtils.sendAndReceive(request, socket);
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }
}

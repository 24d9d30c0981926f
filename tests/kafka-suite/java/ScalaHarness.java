package org.apache.kafka.common.test;

import java.io.IOException;
import java.nio.file.Files;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.regex.Pattern;
import kafka.server.BrokerServer;
import kafka.server.ControllerServer;
import kafka.server.KRaftQuorumImplementation;
import kafka.server.KafkaBroker;
import kafka.server.KafkaConfig;
import kafka.server.QuorumTestHarness;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.ScramCredentialInfo;
import org.apache.kafka.clients.admin.ScramMechanism;
import org.apache.kafka.clients.admin.UserScramCredentialUpsertion;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.network.ListenerName;
import org.apache.kafka.common.security.auth.KafkaPrincipal;
import org.apache.kafka.metadata.authorizer.StandardAuthorizer;
import org.apache.kafka.metadata.storage.Formatter;
import org.apache.kafka.server.authorizer.Authorizer;
import org.junit.jupiter.api.TestInfo;
import org.mockito.invocation.InvocationOnMock;
import scala.collection.Seq;

/** Starts Klamm's nodes for the subclasses of QuorumTestHarness. `Patches` directs Kafka's calls to these methods. */
public final class ScalaHarness {
    /** This plug-in names clients after their listener. Here, one listener's clients are anonymous, and the other's log in. */
    private static final String PRINCIPALS_BY_LISTENER = "kafka.api.AbstractAuthorizerIntegrationTest$PrincipalBuilder";
    private static final Pattern SCRAM_USER = Pattern.compile("(.+)=\\[name=(.+),password=(.+)]");
    private static ScalaHarness current;

    private final Cluster cluster;
    private final Node controller;
    private final List<String> scramUsers = new ArrayList<>();
    private boolean hasPrincipalsByListener;
    private boolean isStarted;

    private ScalaHarness(Properties settings) throws IOException {
        cluster = new Cluster(Uuid.randomUuid().toString(), Files.createTempDirectory("cluster"));
        settings.put("process.roles", "controller");
        settings.put("listeners", "CONTROLLER://localhost:0");
        settings.put("log.dirs", cluster.folder.resolve("controller").toString());
        controller = configure(Integer.parseInt(settings.getProperty("node.id", "1000")), settings);
    }

    public static KRaftQuorumImplementation newKRaftQuorum(QuorumTestHarness test, TestInfo info, Properties overrides)
        throws IOException {
        var settings = test.kraftControllerConfigs(info).head();
        settings.putAll(overrides);
        var harness = new ScalaHarness(settings);
        current = harness;
        test.addFormatterSettings(Views.stub(Formatter.class, Map.of(
            "setClusterId", InvocationOnMock::getMock,
            "setScramArguments", call -> {
                harness.scramUsers.addAll(call.getArgument(0));
                return call.getMock();
            })));
        var controller = new Views(harness.cluster, harness.controller).controller();
        return Views.stub(KRaftQuorumImplementation.class, Map.of(
            "controllerServer", call -> controller,
            "createBroker", harness::createBroker,
            "shutdown", Views.doing(harness.cluster::close)));
    }

    private Node configure(int id, Map<?, ?> settings) {
        var node = cluster.configure(id, settings);
        hasPrincipalsByListener |= node.settings.remove("principal.builder.class", PRINCIPALS_BY_LISTENER);
        // These plug-ins allow or refuse every client, as the standard authorizer does with this setting.
        var builder = node.settings.getOrDefault("principal.builder.class", "");
        if (builder.contains("CredentialsTest$TestPrincipalBuilderReturning")) {
            node.settings.remove("principal.builder.class");
            node.settings.put("authorizer.class.name", StandardAuthorizer.class.getName());
            node.settings.put("allow.everyone.if.no.acl.found", Boolean.toString(builder.endsWith("ReturningAuthorized")));
        }
        // Klamm would also put replicas there.
        node.settings.remove("metadata.log.dir");
        return node;
    }

    private BrokerServer createBroker(InvocationOnMock call) {
        KafkaConfig config = call.getArgument(0);
        boolean startsNow = call.getArgument(2);
        var node = configure(config.nodeId(), config.originals());
        var broker = new Views(cluster, node).broker(() -> start(node));
        if (startsNow) {
            broker.startup();
        }
        return broker;
    }

    /** The controller starts with the first broker, whose settings decide which of Kafka's defaults the cluster needs. */
    private void start(Node broker) throws Exception {
        cluster.start(isStarted ? List.of(broker) : List.of(controller, broker));
        isStarted = true;
        while (!scramUsers.isEmpty()) {
            var user = SCRAM_USER.matcher(scramUsers.remove(0)).results().findFirst().orElseThrow();
            var kind = new ScramCredentialInfo(ScramMechanism.fromMechanismName(user.group(1)), 4096);
            try (var admin = Admin.create(cluster.anyBroker().clientSettings())) {
                admin.alterUserScramCredentials(List.of(new UserScramCredentialUpsertion(user.group(2), kind, user.group(3)))).all().get();
            }
        }
    }

    public static Properties adminSettings(ListenerName listener, Properties given) {
        var isSuperUser = current != null && current.hasPrincipalsByListener && listener.value().equals("BROKER");
        return isSuperUser ? current.cluster.anyBroker().clientSettings() : given;
    }

    public static KafkaPrincipal clientPrincipal() {
        return KafkaPrincipal.ANONYMOUS;
    }

    public static Authorizer pickAuthorizerForWrite(Seq<KafkaBroker> brokers) {
        return brokers.head().authorizerPlugin().get().get();
    }

    /** Every answer of the controller's view waits for consistent metadata. */
    public static void ensureConsistentKRaftMetadata(ControllerServer controller) {
        controller.controller().findAllTopicIds(null);
    }
}

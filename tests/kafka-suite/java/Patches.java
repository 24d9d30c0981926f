import static net.bytebuddy.matcher.ElementMatchers.any;
import static net.bytebuddy.matcher.ElementMatchers.named;
import static net.bytebuddy.matcher.ElementMatchers.namedOneOf;
import static net.bytebuddy.matcher.ElementMatchers.takesArguments;

import java.io.File;
import java.nio.file.Files;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import net.bytebuddy.ByteBuddy;
import net.bytebuddy.asm.Advice;
import net.bytebuddy.asm.MemberSubstitution;
import net.bytebuddy.dynamic.DynamicType;
import net.bytebuddy.implementation.MethodCall;
import net.bytebuddy.implementation.StubMethod;
import net.bytebuddy.jar.asm.ClassReader;
import net.bytebuddy.jar.asm.ClassWriter;
import net.bytebuddy.jar.asm.commons.ClassRemapper;
import net.bytebuddy.jar.asm.commons.Remapper;
import org.apache.kafka.common.network.ListenerName;
import org.apache.kafka.common.test.ScalaHarness;

/** Writes changed copies of some of Kafka's test classes to the folder in its argument. */
public class Patches {
    private static final String PURGE_TEST = "org.apache.kafka.streams.integration.PurgeRepartitionTopicIntegrationTest";

    public static void main(String[] arguments) throws Exception {
        var folder = new File(arguments[0]);
        // Most share consumer tests end with a look at Kafka's state topic or its JVM metrics. Their other checks stay.
        change("org.apache.kafka.clients.consumer.ShareConsumerTest")
            .method(namedOneOf("verifyShareGroupStateTopicRecordsProduced", "verifyYammerMetricCount"))
            .intercept(StubMethod.INSTANCE)
            .make().saveIn(folder);
        change("kafka.server.QuorumTestHarness")
            .method(named("newKRaftQuorum").and(takesArguments(2))).intercept(call("newKRaftQuorum").withThis().withAllArguments())
            .make().saveIn(folder);
        change("kafka.utils.TestUtils$")
            .visit(Advice.to(Patches.class).on(named("createAdminClient")))
            .method(named("ensureConsistentKRaftMetadata")).intercept(call("ensureConsistentKRaftMetadata").withArgument(1))
            .method(named("pickAuthorizerForWrite")).intercept(call("pickAuthorizerForWrite").withArgument(0))
            .make().saveIn(folder);
        change("kafka.api.AbstractAuthorizerIntegrationTest")
            .method(named("clientPrincipal")).intercept(call("clientPrincipal"))
            .make().saveIn(folder);
        // Klamm always tracks eligible leader replicas. The tests of unclean elections run with that feature on.
        change("kafka.api.PlaintextAdminIntegrationTest")
            .method(named("disableEligibleLeaderReplicas")).intercept(StubMethod.INSTANCE)
            .make().saveIn(folder);
        // This class compares two longs only to check a JVM metric.
        var metricCheck = named("assertEquals").and(takesArguments(long.class, long.class));
        change("org.apache.kafka.server.UncleanLeaderElectionTest")
            .visit(MemberSubstitution.relaxed().method(metricCheck).stub().on(any()))
            .method(namedOneOf("disableEligibleLeaderReplicas", "getLeaderElectionCount")).intercept(StubMethod.INSTANCE)
            .make().saveIn(folder);
        // Each Connect worker would otherwise scan the whole class path for plug-ins.
        for (var kit : List.of("EmbeddedConnectCluster", "EmbeddedConnectStandalone")) {
            replaceText(folder, "org.apache.kafka.connect.util.clusters." + kit, Map.of("hybrid_fail", "service_load"));
        }
        // Klamm has no setting for tiny segments, but an index of 10 bytes is always full and has the same effect.
        replaceText(folder, PURGE_TEST, Map.of("internal.segment.bytes", "delete.retention.ms", "segment.ms", "segment.index.bytes"));
    }

    private static void replaceText(File folder, String className, Map<Object, Object> replacements) throws Exception {
        for (var type : Runner.load(className).getNestMembers()) {
            var writer = new ClassWriter(0);
            new ClassReader(type.getName()).accept(new ClassRemapper(writer, new Remapper() {
                @Override
                public Object mapValue(Object value) {
                    return value == null ? null : replacements.getOrDefault(value, value);
                }
            }), 0);
            var file = folder.toPath().resolve(type.getName().replace('.', '/') + ".class");
            Files.createDirectories(file.getParent());
            Files.write(file, writer.toByteArray());
        }
    }

    @Advice.OnMethodEnter
    static void beforeAdminClient(@Advice.Argument(1) ListenerName listener, @Advice.Argument(value = 2, readOnly = false) Properties settings) {
        settings = ScalaHarness.adminSettings(listener, settings);
    }

    private static MethodCall call(String name) {
        var methods = Arrays.stream(ScalaHarness.class.getMethods());
        return MethodCall.invoke(methods.filter(method -> method.getName().equals(name)).findAny().orElseThrow());
    }

    private static DynamicType.Builder<?> change(String name) throws ClassNotFoundException {
        return new ByteBuddy().redefine(Runner.load(name));
    }
}

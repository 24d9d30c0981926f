package org.apache.kafka.common.test.junit;

import java.util.List;
import org.apache.kafka.common.test.KlammInstance;
import org.apache.kafka.common.test.api.ClusterConfig;
import org.apache.kafka.common.test.api.Type;
import org.junit.jupiter.api.extension.AfterTestExecutionCallback;
import org.junit.jupiter.api.extension.BeforeEachCallback;
import org.junit.jupiter.api.extension.ConditionEvaluationResult;
import org.junit.jupiter.api.extension.ExecutionCondition;
import org.junit.jupiter.api.extension.Extension;
import org.junit.jupiter.api.extension.ExtensionContext.Namespace;
import org.junit.jupiter.api.extension.TestTemplateInvocationContext;

/** Takes the place of Kafka's class of this name on the class path, and gives each `@ClusterTest` a Klamm cluster. */
public class RaftClusterInvocationContext implements TestTemplateInvocationContext {
    private final ClusterConfig config;
    private final Type type;

    public RaftClusterInvocationContext(String name, ClusterConfig config, boolean isCombined) {
        this.config = config;
        this.type = isCombined ? Type.CO_KRAFT : Type.KRAFT;
    }

    @Override
    public List<Extension> getAdditionalExtensions() {
        var cluster = new KlammInstance(config, type);
        // Kafka can stop a combined node's broker and keep its controller, but a Klamm node stops as a whole.
        ExecutionCondition once = context -> type == Type.CO_KRAFT && config.clusterTypes().contains(Type.KRAFT)
            ? ConditionEvaluationResult.disabled("a test that accepts both kinds of cluster runs with separate controllers")
            : ConditionEvaluationResult.enabled(null);
        BeforeEachCallback start = context -> {
            // The cluster must also stop if its start or a `@BeforeEach` method fails.
            context.getStore(Namespace.GLOBAL).put(cluster, (AutoCloseable) cluster::stop);
            if (config.isAutoStart()) {
                cluster.start();
            }
        };
        AfterTestExecutionCallback stop = context -> cluster.stop();
        return List.of(once, start, stop, new ClusterInstanceParameterResolver(cluster));
    }
}

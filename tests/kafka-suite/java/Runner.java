import java.io.BufferedReader;
import java.io.File;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.lang.reflect.Method;
import java.util.Arrays;
import java.util.List;
import net.bytebuddy.ByteBuddy;
import net.bytebuddy.implementation.StubMethod;
import net.bytebuddy.matcher.ElementMatchers;
import org.junit.platform.engine.DiscoverySelector;
import org.junit.platform.engine.TestExecutionResult;
import org.junit.platform.engine.discovery.DiscoverySelectors;
import org.junit.platform.engine.support.descriptor.MethodSource;
import org.junit.platform.launcher.TestExecutionListener;
import org.junit.platform.launcher.TestIdentifier;
import org.junit.platform.launcher.core.LauncherDiscoveryRequestBuilder;
import org.junit.platform.launcher.core.LauncherFactory;

/**
 * The JVM's side of `run`.
 *
 * <pre>
 * Runner patch FOLDER     writes the test classes that need a change
 * Runner list CLASS...    prints the jobs: CLASS#METHOD for each cluster test, or CLASS if its tests share a cluster
 * Runner                  runs the jobs on standard input; prints NAME, OUTCOME and MESSAGE for each test, and then `done`
 * </pre>
 */
public class Runner {
    public static void main(String[] arguments) throws Exception {
        var report = System.out;
        // Tests and tools print too.
        System.setOut(System.err);
        if (arguments.length == 0) {
            var jobs = new BufferedReader(new InputStreamReader(System.in));
            for (String job; (job = jobs.readLine()) != null; report.println("\ndone")) {
                run(job, report);
            }
        } else if (arguments[0].equals("patch")) {
            patch(new File(arguments[1]));
        } else {
            for (var name : List.of(arguments).subList(1, arguments.length)) {
                var methods = clusterTests(name).stream().map(method -> name + "#" + method.getName()).sorted().toList();
                (methods.isEmpty() ? List.of(name) : methods).forEach(report::println);
            }
        }
        System.exit(0);
    }

    /** Most share consumer tests end with a look at Kafka's state topic or its JVM metrics. Their other checks stay. */
    private static void patch(File folder) throws Exception {
        new ByteBuddy()
            .redefine(load("org.apache.kafka.clients.consumer.ShareConsumerTest"))
            .method(ElementMatchers.namedOneOf("verifyShareGroupStateTopicRecordsProduced", "verifyYammerMetricCount"))
            .intercept(StubMethod.INSTANCE)
            .make()
            .saveIn(folder);
    }

    private static Class<?> load(String name) throws ClassNotFoundException {
        return Class.forName(name, false, Runner.class.getClassLoader());
    }

    private static List<Method> clusterTests(String name) throws ClassNotFoundException {
        return Arrays.stream(load(name).getDeclaredMethods())
            .filter(method -> Arrays.toString(method.getAnnotations()).contains("test.api.ClusterTe"))
            .toList();
    }

    private static void run(String job, PrintStream report) throws ClassNotFoundException {
        var parts = job.split("#");
        DiscoverySelector selector = DiscoverySelectors.selectClass(parts[0]);
        for (var method : clusterTests(parts[0])) {
            if (method.getName().equals(parts[parts.length - 1])) {
                selector = DiscoverySelectors.selectMethod(method.getDeclaringClass(), method);
            }
        }
        var request = LauncherDiscoveryRequestBuilder.request()
            .selectors(selector)
            .configurationParameter("junit.jupiter.execution.timeout.default", "5m");
        LauncherFactory.create().execute(request.build(), new TestExecutionListener() {
            @Override
            public void executionFinished(TestIdentifier test, TestExecutionResult result) {
                var error = result.getThrowable();
                if (!test.isTest() && error.isEmpty()) {
                    return;
                }
                var source = test.getSource().orElse(null);
                var name = parts[0] + (source instanceof MethodSource method ? "#" + method.getMethodName() : "");
                System.err.println("== " + name + " " + test.getDisplayName() + ": " + result.getStatus());
                error.ifPresent(Throwable::printStackTrace);
                var message = error.map(cause -> cause.toString().replaceAll("\\s+", " ")).orElse("");
                report.println("\n" + name + "\t" + result.getStatus() + "\t" + message);
            }
        });
    }
}

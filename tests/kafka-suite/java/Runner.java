import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.util.Arrays;
import java.util.List;
import java.util.Objects;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import kafka.server.GroupCoordinatorBaseRequestTest;
import kafka.server.QuorumTestHarness;
import org.apache.kafka.common.test.Node;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Nested;
import org.junit.platform.commons.annotation.Testable;
import org.junit.platform.commons.support.AnnotationSupport;
import org.junit.platform.commons.support.HierarchyTraversalMode;
import org.junit.platform.engine.TestExecutionResult;
import org.junit.platform.engine.discovery.DiscoverySelectors;
import org.junit.platform.engine.support.descriptor.MethodSource;
import org.junit.platform.launcher.TestExecutionListener;
import org.junit.platform.launcher.TestIdentifier;
import org.junit.platform.launcher.core.LauncherConfig;
import org.junit.platform.launcher.core.LauncherDiscoveryRequestBuilder;
import org.junit.platform.launcher.core.LauncherFactory;

/**
 * The JVM's side of `run`. A job is a line of tests of one class, each as CLASS#METHOD.
 *
 * <pre>
 * Runner CLASS...    prints the jobs
 * Runner             runs the jobs on standard input; prints NAME, OUTCOME and MESSAGE for each case, and then `done`
 * </pre>
 */
public class Runner implements TestExecutionListener {
    private static final PrintStream REPORT = System.out;
    private static final int CAUSES_MAX = 5;
    private static final int MESSAGE_CHARACTERS_MAX = 3000;

    private final String className;
    /** Whether a node has started in the current case, or was running before it. */
    private int launchesBefore;
    private boolean hadNodes;

    private Runner(String className) {
        this.className = className;
    }

    public static void main(String[] classes) throws Exception {
        // Tests and tools print too.
        System.setOut(System.err);
        for (var name : classes) {
            list(name);
        }
        var jobs = new BufferedReader(new InputStreamReader(System.in));
        for (String job; classes.length == 0 && (job = jobs.readLine()) != null; ) {
            new Runner(job.split("#")[0]).run(List.of(job.split("\t")));
            ProcessHandle.current().children().forEach(ProcessHandle::destroyForcibly);
            REPORT.println(hasLeakedClients() ? "\ndone with leaks" : "\ndone");
        }
        Runtime.getRuntime().halt(0);
    }

    private static boolean hasLeakedClients() {
        var names = Thread.getAllStackTraces().keySet().stream().map(Thread::getName);
        return names.anyMatch(name -> name.matches("kafka-(admin|producer|coordinator).*|consumer_background.*|.*StreamThread.*"));
    }

    static Class<?> load(String name) throws ClassNotFoundException {
        return Class.forName(name, false, Runner.class.getClassLoader());
    }

    private static List<Method> tests(Class<?> type) {
        return AnnotationSupport.findAnnotatedMethods(type, Testable.class, HierarchyTraversalMode.TOP_DOWN);
    }

    private static void list(String name) throws ClassNotFoundException {
        var type = load(name);
        if (Arrays.stream(type.getDeclaredClasses()).anyMatch(inner -> inner.isAnnotationPresent(Nested.class))) {
            throw new IllegalStateException(name + " has nested tests, which this runner would miss");
        }
        if (Modifier.isAbstract(type.getModifiers()) || tests(type).isEmpty()) {
            return;
        }
        var hasClusterPerTest = QuorumTestHarness.class.isAssignableFrom(type)
            || Stream.of(BeforeAll.class, AfterAll.class)
                .allMatch(hook -> AnnotationSupport.findAnnotatedMethods(type, hook, HierarchyTraversalMode.TOP_DOWN).isEmpty());
        var names = tests(type).stream().map(test -> name + "#" + test.getName()).distinct().sorted();
        REPORT.println(names.collect(Collectors.joining(hasClusterPerTest ? "\n" : "\t")));
    }

    private void run(List<String> job) throws ClassNotFoundException {
        var type = load(className);
        Node.hasKafkasGroupTiming = GroupCoordinatorBaseRequestTest.class.isAssignableFrom(type);
        var chosen = tests(type).stream().filter(test -> job.contains(className + "#" + test.getName()));
        var request = LauncherDiscoveryRequestBuilder.request()
            .selectors(chosen.map(test -> DiscoverySelectors.selectMethod(type, test)).toList())
            .configurationParameter("junit.jupiter.params.displayname.default", "{displayName}.{argumentsWithNames}")
            .configurationParameter("junit.jupiter.execution.timeout.default", "5m");
        // Kafka's filter would silently drop the tests that it has marked as flaky.
        var unfiltered = LauncherConfig.builder().enablePostDiscoveryFilterAutoRegistration(false);
        LauncherFactory.create(unfiltered.build()).execute(request.build(), this);
    }

    @Override
    public void executionStarted(TestIdentifier test) {
        launchesBefore = Node.LAUNCHES.get();
        hadNodes = ProcessHandle.current().children().findAny().isPresent();
    }

    @Override
    public void executionSkipped(TestIdentifier test, String reason) {
        report(test, "SKIPPED", "Kafka has disabled the test.");
    }

    @Override
    public void executionFinished(TestIdentifier test, TestExecutionResult result) {
        var error = result.getThrowable();
        if (result.getStatus() == TestExecutionResult.Status.ABORTED) {
            report(test, "SKIPPED", "An assumption of the test does not hold.");
        } else if (error.isPresent()) {
            report(test, "FAILED", describe(error.get()));
            error.get().printStackTrace();
        } else if (test.isTest() && (hadNodes || Node.LAUNCHES.get() > launchesBefore)) {
            report(test, "SUCCESSFUL", "");
        } else if (test.isTest()) {
            report(test, "SKIPPED", "The test passes without starting a node.");
        }
    }

    private void report(TestIdentifier test, String outcome, String message) {
        var name = className + (test.getSource().orElse(null) instanceof MethodSource method ? "#" + method.getMethodName() : "");
        System.err.println("== " + name + " " + test.getDisplayName() + ": " + outcome);
        REPORT.println("\n" + name + "\t" + outcome + "\t" + message.replaceAll("\\s+", " "));
    }

    /** The error, its causes and the test's lines, which tell apart assertions that have the same text. */
    private static String describe(Throwable error) {
        var causes = Stream.iterate(error, Objects::nonNull, Throwable::getCause).limit(CAUSES_MAX)
            .map(cause -> cause.getClass().getSimpleName() + ": " + cause.getMessage())
            .collect(Collectors.joining(" <- "));
        var lines = Arrays.stream(error.getStackTrace())
            .filter(frame -> String.valueOf(frame.getFileName()).contains("Test."))
            .map(frame -> " at " + frame.getFileName() + ":" + frame.getLineNumber()).distinct();
        return causes.substring(0, Math.min(causes.length(), MESSAGE_CHARACTERS_MAX)) + lines.collect(Collectors.joining());
    }
}

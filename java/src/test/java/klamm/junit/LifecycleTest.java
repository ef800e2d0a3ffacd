package klamm.junit;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static org.junit.jupiter.api.Assertions.fail;
import static org.junit.platform.engine.discovery.DiscoverySelectors.selectClass;

import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.io.PrintStream;
import java.nio.file.Path;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import org.junit.jupiter.api.Nested;
import org.junit.jupiter.api.RepeatedTest;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.junit.jupiter.api.io.TempDir;
import org.junit.platform.launcher.core.LauncherDiscoveryRequestBuilder;
import org.junit.platform.launcher.core.LauncherFactory;
import org.junit.platform.launcher.listeners.SummaryGeneratingListener;

@Timeout(120)
class LifecycleTest {
    /** The page URLs that the inner tests have seen. Each cluster has its own token. */
    private static final Set<String> CLUSTERS = new HashSet<>();

    @Test
    void instanceFieldLastsForOneTest() {
        assertEquals(2, countPassed(PerTest.class));
        assertEquals(2, CLUSTERS.size());
    }

    @Test
    void staticFieldLastsForEachRunOfItsClass() {
        for (int run = 0; run < 2; run++) {
            assertEquals(3, countPassed(PerClass.class));
            assertEquals(1, CLUSTERS.size());
        }
    }

    @Test
    void staticFieldIsUsableBeforeEachClassStarts() {
        for (int run = 0; run < 2; run++) {
            var early = PerClass.KLAMM.pageUrl();
            assertEquals(3, countPassed(PerClass.class));
            assertEquals(Set.of(early), CLUSTERS);
        }
    }

    @Test
    void failedTestPrintsTheLog() {
        var original = System.err;
        var printed = new ByteArrayOutputStream();
        System.setErr(new PrintStream(printed));
        try {
            assertEquals(0, countPassed(Failing.class));
        } finally {
            System.setErr(original);
        }
        assertTrue(printed.toString().contains("kill broker 2"), printed::toString);
        assertTrue(printed.toString().contains("seed=7"), printed::toString);
    }

    @Test
    void killedJvmLeavesNothing(@TempDir Path temporary) throws Exception {
        var command = new ProcessBuilder(
                System.getProperty("java.home") + "/bin/java",
                "-Djava.io.tmpdir=" + temporary,
                "--class-path=" + System.getProperty("java.class.path"),
                Hanging.class.getName());
        command.environment().put("TMPDIR", temporary.toString());
        var jvm = command.start();
        ProcessHandle klamm;
        try {
            assertEquals("started", jvm.inputReader().readLine());
            assertEquals(1, temporary.toFile().list().length);
            klamm = jvm.children().findFirst().orElseThrow();
        } finally {
            jvm.destroyForcibly();
        }
        // A zombie counts as alive until init reaps it, but it has no command.
        while (klamm.info().command().isPresent()) {
            Thread.sleep(10);
        }
        assertEquals(List.of(), List.of(temporary.toFile().list()));
    }

    /** Runs a test class, which must leave no process. */
    private static long countPassed(Class<?> tests) {
        CLUSTERS.clear();
        var request = LauncherDiscoveryRequestBuilder.request().selectors(selectClass(tests));
        var listener = new SummaryGeneratingListener();
        LauncherFactory.create().execute(request.build(), listener);
        var children = ProcessHandle.current().children().map(it -> it.info().command().orElse(""));
        assertEquals(List.of(), children.filter(it -> it.endsWith("klamm")).toList());
        return listener.getSummary().getTestsSucceededCount();
    }

    static class PerTest {
        @RegisterExtension
        final KlammCluster klamm = KlammCluster.builder().build();

        @RepeatedTest(2)
        void use() {
            CLUSTERS.add(klamm.pageUrl());
        }
    }

    static class PerClass {
        @RegisterExtension
        static final KlammCluster KLAMM = KlammCluster.builder().build();

        @RepeatedTest(2)
        void use() {
            CLUSTERS.add(KLAMM.pageUrl());
        }

        @Nested
        class Inner {
            @Test
            void use() {
                CLUSTERS.add(KLAMM.pageUrl());
            }
        }
    }

    static class Failing {
        @RegisterExtension
        final KlammCluster klamm = KlammCluster.builder().seed(7).build();

        @Test
        void killAndFail() {
            klamm.kill(2);
            fail();
        }
    }

    static class Hanging {
        public static void main(String[] arguments) throws IOException {
            KlammCluster.builder().build().pause(1);
            System.out.println("started");
            System.in.read();
        }
    }
}

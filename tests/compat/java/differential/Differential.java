import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;

/**
 * Runs scenarios and prints everything that they observe. It asserts nothing: the harness compares
 * the output with a recording of RocketMQ.
 */
public final class Differential {
    /** When a scenario runs. Only those of the middle stage run in parallel. */
    enum Stage { FIRST, PARALLEL, LAST }

    /** The steps of one scenario. */
    interface Steps {
        void run(Scenario s) throws Exception;
    }

    /** A class that adds scenarios. */
    interface Suite {
        void register(Differential all);
    }

    private static final int THREADS = 12;

    private final Wire wire;
    private final List<List<Runnable>> stages =
        List.of(new ArrayList<>(), new ArrayList<>(), new ArrayList<>());

    private Differential(Wire wire) {
        this.wire = wire;
    }

    void add(Stage stage, String name, Steps steps) {
        stages.get(stage.ordinal()).add(() -> {
            try (Scenario s = new Scenario(name, wire)) {
                steps.run(s);
            } catch (Exception cause) {
                cause.printStackTrace();
                Wire.say("seen", "path", name + ".aborted", "value", cause);
            }
        });
    }

    public static void main(String[] args) throws Exception {
        // Read once, when the client's classes are loaded.
        System.setProperty("rocketmq.client.rebalance.waitInterval", "1000");
        Differential all = new Differential(new Wire(args));
        for (String suite : all.wire.text("suites").split(",")) {
            ((Suite) Class.forName(suite).getDeclaredConstructor().newInstance()).register(all);
        }
        for (Stage stage : Stage.values()) {
            ExecutorService pool = Executors.newFixedThreadPool(
                stage == Stage.PARALLEL ? THREADS : 1);
            List<Future<?>> running = new ArrayList<>();
            all.stages.get(stage.ordinal()).forEach(task -> running.add(pool.submit(task)));
            for (Future<?> task : running) {
                task.get();
            }
        }
        Wire.say("done");
        System.exit(0);
    }
}

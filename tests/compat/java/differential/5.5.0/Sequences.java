import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;

/**
 * Runs the sequences in {@code --file}, one per line, and prints what their consumers get. It
 * asserts nothing: the harness compares the output with a recording of RocketMQ.
 */
public final class Sequences {
    private static final int THREADS = 16;
    private static final long TIMEOUT_MILLIS = 60_000;

    private Sequences() {
    }

    static void await(Object what, Callable<Boolean> condition) throws Exception {
        long deadline = System.currentTimeMillis() + TIMEOUT_MILLIS;
        while (!condition.call()) {
            if (System.currentTimeMillis() > deadline) {
                throw new IllegalStateException("timed out waiting for " + what);
            }
            Thread.sleep(50);
        }
    }

    private static void runAll(List<? extends Runnable> tasks) throws Exception {
        ExecutorService pool = Executors.newFixedThreadPool(THREADS);
        List<Future<?>> running = new ArrayList<>();
        tasks.forEach(task -> running.add(pool.submit(task)));
        for (Future<?> task : running) {
            task.get();
        }
    }

    public static void main(String[] args) throws Exception {
        // Read once, when the client's classes are loaded.
        System.setProperty("rocketmq.client.rebalance.waitInterval", "500");
        System.setProperty("rocketmq.client.rebalance.minInterval", "100");
        Wire wire = new Wire(args);
        Operator operator = new Operator(wire.text("leader"));
        List<Sequence> all = new ArrayList<>();
        List<Sequence> expiring = new ArrayList<>();
        for (String line : Files.readAllLines(Path.of(wire.text("file")))) {
            Sequence sequence = new Sequence(line, operator);
            all.add(sequence);
            if (sequence.hasExpiry()) {
                expiring.add(sequence);
            }
        }
        // Retention affects all topics, so the sequences meet at their `expire` steps. Those
        // without one begin afterwards.
        if (!expiring.isEmpty()) {
            runAll(expiring);
            operator.expireMessages(wire.number("segment", 0));
        }
        runAll(all);
        Wire.say("done");
        System.exit(0);
    }
}

import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import java.util.TreeSet;
import org.apache.rocketmq.client.consumer.PullCallback;
import org.apache.rocketmq.client.consumer.PullResult;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageQueue;

/** Every field of brokerStatus after known traffic. It needs a cluster of its own. */
final class StatusSuite implements Differential.Suite {
    /** Measurements, of which only the format can be compared. */
    private static final String MEASURED = "runtime|.*(Tps|Ratio.*|Capacity|TimeMax|Latency\\d+)"
        + "|putMessage(DistributeTime|SizeTotal|AverageSize)|commitLogMaxOffset|remainHowMany.*"
        + "|timerReadBehind";
    /** RocketMQ computes its shortest rates over 10 s. */
    private static final long RATES_MILLIS = 15_000;
    private static final int HELD_PULLS = 2;

    @Override
    public void register(Differential all) {
        all.add(Differential.Stage.FIRST, "status", StatusSuite::status);
    }

    private static void status(Scenario s) throws Exception {
        MessageQueue queue = s.topic(s.name);
        // A rate needs a sample from before the traffic.
        Scenario.await("a rate", () -> !table(s, s.leader).get("putTps").isBlank());
        int stored = send(s);
        s.awaitOffset(queue, stored);
        s.see("pulled", s.reader().pull(queue, "*", 0, 32).getMsgFoundList().size());
        s.see("missed", s.reader().pull(queue, "*", stored, 1).getPullStatus());
        for (int i = 0; i < HELD_PULLS; i++) {
            s.reader().pullBlockIfNotFound(queue, "*", stored, 1, new Ignored());
        }
        Set<String> positive = new TreeSet<>();
        long ratesKnown = System.currentTimeMillis() + RATES_MILLIS;
        // RocketMQ has no distribution in its first minute.
        while (System.currentTimeMillis() < ratesKnown
            || table(s, s.leader).get("putMessageDistributeTime").equals("null")) {
            table(s, s.leader).forEach((key, value) -> {
                // RocketMQ updates the rates of timers only while more of them arrive.
                if (key.matches("(put|get).*Tps") && value.matches(".*[1-9].*")) {
                    positive.add(key);
                }
            });
            Thread.sleep(500);
        }
        positive.forEach(key -> s.see("positive." + key, true));
        s.see("leader", comparable(table(s, s.leader)));
        s.see("follower", comparable(table(s, s.follower)));
    }

    /** Returns how many of the messages reach their queue. */
    private static int send(Scenario s) throws Exception {
        DefaultMQProducer producer = s.producer();
        for (int i = 0; i < 5; i++) {
            producer.send(Scenario.message(s.name, "single"));
        }
        producer.send(List.of(Scenario.message(s.name, "a"), Scenario.message(s.name, "b")));
        for (int level : new int[] {1, 6, 6}) {
            Message delayed = Scenario.message(s.name, "delayed");
            delayed.setDelayTimeLevel(level);
            producer.send(delayed);
        }
        for (int seconds : new int[] {3, 3600, 3600, 3600}) {
            Message timer = Scenario.message(s.name, "timer");
            timer.setDelayTimeSec(seconds);
            producer.send(timer);
        }
        return 5 + 2 + 1 + 1;
    }

    private static Map<String, String> table(Scenario s, String broker) throws Exception {
        return s.admin.fetchBrokerRuntimeStats(broker).getTable();
    }

    private static Map<String, String> comparable(Map<String, String> table) {
        Map<String, String> shown = new TreeMap<>();
        table.forEach((key, value) -> {
            boolean isMeasured = key.matches(MEASURED) && !key.endsWith("QueueCapacity");
            shown.put(key.replaceAll("Ratio_.*", "Ratio_<path>"), isMeasured ? form(value) : value);
        });
        return shown;
    }

    /** Keeps what parsers rely on: separators, labels, and whether a number is whole. */
    private static String form(String value) {
        return value.replaceAll("\\d+(\\.\\d)? ([KMGT]i)?B", "<size>")
            .replaceAll("\\d+\\.\\d+(E-?\\d+)?", "<decimal>")
            // RocketMQ adds the rates over 1 and 10 min once it has run for that long.
            .replaceAll("( <decimal>){1,2} *$", "")
            .replaceAll("(?<=^|[ :])\\d+(?=$| )", "<integer>");
    }

    /** For long polls that only have to be held. */
    private static final class Ignored implements PullCallback {
        @Override
        public void onSuccess(PullResult result) { }

        @Override
        public void onException(Throwable cause) { }
    }
}

import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import org.apache.rocketmq.common.TopicConfig;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;

/** Retries in priority topics, the group's {@code priority.factor}, and the broker's settings. */
final class PopPrioritySuite implements Differential.Suite {
    private static final int QUEUES = 3;

    @Override
    public void register(Differential all) {
        all.add(Differential.Stage.PARALLEL, "priorityRetry", PopPrioritySuite::retry);
        all.add(Differential.Stage.PARALLEL, "priorityFactor", PopPrioritySuite::factor);
        all.add(Differential.Stage.LAST, "priorityConfig", PopPrioritySuite::config);
    }

    private static Popper create(Scenario s) throws Exception {
        TopicConfig config = new TopicConfig(s.name, QUEUES, QUEUES, 6);
        config.setAttributes(Map.of("+message.type", "PRIORITY"));
        s.topic(config);
        return new Popper(s);
    }

    private static void send(Scenario s, Popper p, String name, int... priorities)
        throws Exception {
        for (int priority : priorities) {
            Message message = Scenario.message(s.name, name + priority);
            message.setPriority(priority);
            p.send(message, priority);
        }
    }

    /** Returns once a message of the highest priority waits for its second delivery. */
    private static void failOne(Scenario s, Popper p) throws Exception {
        send(s, p, "failed", QUEUES - 1);
        p.change(Popper.handle(p.await(PopSuite.ONE).getMsgFoundList().get(0)), 1000);
        Scenario.await("the retry", () -> "true".equals(
            PopQuerySuite.notification(s, p, header -> { }).getExtFields().get("hasMsg")));
    }

    private static List<MessageExt> oneByOne(Popper p, int count) throws Exception {
        List<MessageExt> order = new ArrayList<>();
        while (order.size() < count) {
            order.addAll(p.await(PopSuite.ONE).getMsgFoundList());
        }
        return order;
    }

    private static void retry(Scenario s) throws Exception {
        Popper p = create(s);
        failOne(s, p);
        send(s, p, "new", 0, 1, 2);
        s.see("single", Popper.summary(oneByOne(p, 4)));
        failOne(s, p);
        send(s, p, "new", 0, 1, 2);
        List<MessageExt> batch = p.await(PopSuite.ALL).getMsgFoundList();
        s.see("batch", Popper.summary(batch));
        s.see("batchAck", p.batchAck(s.name, batch).getStatus());
    }

    private static void factor(Scenario s) throws Exception {
        Popper p = create(s);
        p.group(config -> { });
        String[][] changes = {
            {"tooLarge", "+priority.factor", "101"}, {"negative", "+priority.factor", "-1"},
            {"noNumber", "+priority.factor", "half"}, {"unknown", "+priority", "1"},
            {"set", "+priority.factor", "50"}, {"delete", "-priority.factor", ""},
            {"off", "+priority.factor", "0"},
        };
        for (String[] change : changes) {
            s.run(change[0],
                () -> p.group(config -> config.setAttributes(Map.of(change[1], change[2]))));
            s.see(change[0] + ".attributes", attributes(s));
        }
        p.group(config -> config.setRetryMaxTimes(3));
        s.see("kept.attributes", attributes(s));
        // RocketMQ begins at a random queue, so by chance this is true once in 10 million runs.
        int count = 15;
        send(s, p, "low", 0, 1);
        for (int nth = 0; nth < count; nth++) {
            send(s, p, "high", 2);
        }
        s.see("highFirst", oneByOne(p, count).stream().allMatch(one -> one.getPriority() == 2));
    }

    private static String attributes(Scenario s) throws Exception {
        return s.admin.examineSubscriptionGroupConfig(s.leader, s.name).getAttributes().toString();
    }

    private static void config(Scenario s) throws Exception {
        Popper p = create(s);
        failOne(s, p);
        Properties changes = new Properties();
        changes.put("priorityOrderAsc", "false");
        changes.put("popFromRetryProbabilityForPriority", "100");
        s.run("update", () -> s.admin.updateBrokerConfig(s.leader, changes));
        send(s, p, "new", 1, 2, 0);
        s.see("order", Popper.summary(oneByOne(p, 4)));
    }
}

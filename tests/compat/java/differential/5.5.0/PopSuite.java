import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.TreeSet;
import java.util.function.Consumer;
import org.apache.rocketmq.client.consumer.AckResult;
import org.apache.rocketmq.client.consumer.PopResult;
import org.apache.rocketmq.common.TopicConfig;
import org.apache.rocketmq.common.constant.ConsumeInitMode;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.remoting.protocol.admin.OffsetWrapper;
import org.apache.rocketmq.remoting.protocol.header.PopMessageRequestHeader;

/** Pops, acks and changes of the invisible time. */
final class PopSuite implements Differential.Suite {
    static final Consumer<PopMessageRequestHeader> ALL = header -> { };
    static final Consumer<PopMessageRequestHeader> ONE = header -> header.setMaxMsgNums(1);

    @Override
    public void register(Differential all) {
        all.add(Differential.Stage.PARALLEL, "popRetry", PopSuite::retry);
        all.add(Differential.Stage.PARALLEL, "popExpiry", PopSuite::expiry);
        all.add(Differential.Stage.PARALLEL, "popSuspend", PopSuite::suspend);
        all.add(Differential.Stage.PARALLEL, "popOrderly", PopSuite::orderly);
        all.add(Differential.Stage.PARALLEL, "pop", PopSuite::plain);
        all.add(Differential.Stage.PARALLEL, "popStart", PopSuite::start);
        all.add(Differential.Stage.PARALLEL, "popQueues", PopSuite::queues);
        all.add(Differential.Stage.PARALLEL, "popFilter", PopSuite::filters);
        all.add(Differential.Stage.PARALLEL, "popPriority", PopSuite::priority);
    }

    private static void plain(Scenario s) throws Exception {
        Popper p = Popper.with(s);
        s.call("send", () -> p.producer.send(Scenario.message(s.name, "a")));
        for (String key : List.of("b", "c", "d")) {
            p.send(Scenario.message(s.name, key), 0);
        }
        PopResult first = s.call("first", () -> p.pop(ONE));
        List<MessageExt> rest = p.brief("rest", ALL);
        s.see("rest.lastHandle", Popper.handle(rest.get(2)));
        p.brief("hidden", ALL);
        s.see("pollEnds", p.pop(header -> header.setPollTime(200)).getPopStatus());
        String handle = Popper.handle(first.getMsgFoundList().get(0));
        s.call("ack", () -> p.ack(handle));
        s.call("ackAgain", () -> p.ack(handle));
        s.call("batchAck", () -> p.batchAck(s.name, rest));
        s.call("batchAckAgain", () -> p.batchAck(s.name, rest));
        Scenario.await("the offset", () -> progress(s).getConsumerOffset() == 4);
        s.see("progress", progress(s));
    }

    static OffsetWrapper progress(Scenario s) throws Exception {
        return s.admin.examineConsumeStats(s.leader, s.name, s.name, Popper.TIMEOUT)
            .getOffsetTable().get(Scenario.queue(s.name, 0));
    }

    /** Of three messages, only the one that is given a short invisible time returns. */
    private static void retry(Scenario s) throws Exception {
        Popper p = Popper.with(s, "acked", "extended");
        s.call("send", () -> p.producer.send(Scenario.message(s.name, "failed")));
        s.awaitOffset(Scenario.queue(s.name, 0), 3);
        List<MessageExt> out = p.pop(ALL).getMsgFoundList();
        p.ack(Popper.handle(out.get(0)));
        AckResult extended = s.call("extend", () -> p.change(Popper.handle(out.get(1)), 600_000));
        s.call("shorten", () -> p.change(Popper.handle(out.get(2)), 1000));
        MessageExt second = s.call("second", () -> p.await(ALL)).getMsgFoundList().get(0);
        s.call("ackExtended", () -> p.ack(extended.getExtraInfo()));
        p.change(Popper.handle(second), 1000);
        List<MessageExt> third = p.await(ALL).getMsgFoundList();
        s.see("third", Popper.summary(third));
        s.call("ackThird", () -> p.ack(Popper.handle(third.get(0))));
    }

    private static void expiry(Scenario s) throws Exception {
        Popper p = Popper.with(s, "a");
        PopResult first = p.pop(header -> header.setInvisibleTime(1500));
        PopResult second = p.await(ALL);
        s.see("second", Popper.summary(second.getMsgFoundList()));
        String outdated = Popper.handle(first.getMsgFoundList().get(0));
        s.call("outdated.ack", () -> p.ack(outdated));
        s.call("outdated.change", () -> p.change(outdated, Popper.HIDDEN).getStatus());
    }

    private static void suspend(Scenario s) throws Exception {
        Popper p = Popper.with(s, "a");
        String handle = Popper.handle(p.pop(ALL).getMsgFoundList().get(0));
        s.call("change", () -> p.change(handle, header -> {
            header.setInvisibleTime(1000L);
            header.setSuspend(true);
        }));
        s.see("second", Popper.summary(p.await(ALL).getMsgFoundList()));
    }

    private static void orderly(Scenario s) throws Exception {
        Popper p = Popper.with(s, "a", "b", "c");
        List<MessageExt> first = p.brief("first", inOrder("one"));
        s.see("first.handle", Popper.handle(first.get(0)));
        p.brief("blocked", inOrder("two"));
        List<MessageExt> repeated = p.brief("sameAttempt", inOrder("one"));
        s.call("ack", () -> p.ack(Popper.handle(repeated.get(0))));
        p.brief("stillBlocked", inOrder("three"));
        s.see("change", p.change(Popper.handle(repeated.get(1)), 500).getStatus());
        List<MessageExt> again = p.await(inOrder("four").andThen(ONE)).getMsgFoundList();
        s.see("again", Popper.summary(again));
        s.call("outdated.ack", () -> p.ack(Popper.handle(repeated.get(1))));
        s.call("batchAck", () -> p.batchAck(s.name, again));
        p.brief("next", inOrder("five"));
    }

    private static Consumer<PopMessageRequestHeader> inOrder(String attempt) {
        return header -> {
            header.setOrder(true);
            header.setAttemptId(attempt);
            header.setMaxMsgNums(2);
        };
    }

    /** Where a consumer group begins. */
    private static void start(Scenario s) throws Exception {
        Popper p = Popper.with(s, "a", "b", "c");
        p.brief("latest", header -> {
            header.setConsumerGroup(s.name + "-latest");
            header.setInitMode(ConsumeInitMode.MAX);
        });
        // A pull creates the group, which an offset commit requires.
        s.first(Scenario.queue(s.name, 0));
        String puller = s.reader().getConsumerGroup();
        s.admin.updateConsumeOffset(s.leader, puller, Scenario.queue(s.name, 0), 2);
        p.brief("afterPull", header -> header.setConsumerGroup(puller));
        p.batchAck(s.name, p.pop(ALL).getMsgFoundList());
        s.admin.resetOffsetByQueueId(s.leader, s.name, s.name, 0, 1);
        p.brief("afterReset", ALL);
    }

    private static void queues(Scenario s) throws Exception {
        s.topic(new TopicConfig(s.name, 3, 3, 6));
        Popper p = new Popper(s);
        for (int queue = 0; queue < 3; queue++) {
            p.send(Scenario.message(s.name, "q" + queue), queue);
        }
        p.brief("one", header -> header.setQueueId(1));
        // The first queue is random, and a response need not draw on all of them.
        TreeSet<String> handles = new TreeSet<>();
        while (handles.size() < 2) {
            p.await(ALL).getMsgFoundList().forEach(one -> {
                handles.add(one.getKeys());
                s.see(one.getKeys() + ".handle", Popper.handle(one));
            });
        }
    }

    private static void filters(Scenario s) throws Exception {
        Popper p = Popper.with(s);
        // "Aa" and "BB" have the same hash.
        for (String tag : List.of("red", "green", "Aa", "BB")) {
            Message message = Scenario.message(s.name, tag);
            message.setTags(tag);
            message.putUserProperty("size", String.valueOf(tag.length()));
            p.send(message, 0);
        }
        String[][] filters = {
            {"all", "TAG", "*"}, {"tag", "TAG", "green"}, {"tags", "TAG", "red || green"},
            {"noTag", "TAG", "blue"}, {"sameHash", "TAG", "Aa"}, {"noType", null, "red"},
            {"sql", "SQL92", "size > 2 AND TAGS <> 'red'"}, {"noSql", "SQL92", "size > 9"},
            {"badSql", "SQL92", "size >"}, {"badType", "REGEX", "r.*"}, {"badTags", "TAG", "||"},
        };
        for (String[] filter : filters) {
            p.brief(filter[0], header -> {
                header.setConsumerGroup(s.name + "-" + filter[0]);
                header.setExpType(filter[1]);
                header.setExp(filter[2]);
            });
        }
        p.brief("passedOver", header -> header.setConsumerGroup(s.name + "-tag"));
    }

    private static void priority(Scenario s) throws Exception {
        TopicConfig config = new TopicConfig(s.name, 3, 3, 6);
        config.setAttributes(Map.of("+message.type", "PRIORITY"));
        s.topic(config);
        Popper p = new Popper(s);
        for (int priority : new int[] {0, 9, 1}) {
            Message message = Scenario.message(s.name, "p" + priority);
            message.setPriority(priority);
            int queue = p.producer.send(message).getMessageQueue().getQueueId();
            s.see("queueOf" + priority, queue);
            s.awaitOffset(Scenario.queue(s.name, queue), 1);
        }
        List<MessageExt> order = new ArrayList<>();
        while (order.size() < 3) {
            order.addAll(p.await(ONE).getMsgFoundList());
        }
        s.see("order", Popper.summary(order));
    }
}

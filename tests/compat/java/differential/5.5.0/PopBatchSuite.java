import java.util.List;
import java.util.UUID;
import java.util.function.Consumer;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.remoting.protocol.admin.OffsetWrapper;
import org.apache.rocketmq.remoting.protocol.header.PopMessageRequestHeader;

/** Batches that are acknowledged in part, out of order, late or never, and repeated pops. */
final class PopBatchSuite implements Differential.Suite {
    private static final long SHORT = 200;

    @Override
    public void register(Differential all) {
        all.add(Differential.Stage.PARALLEL, "popPartial", PopBatchSuite::partial);
        all.add(Differential.Stage.PARALLEL, "popSmaller", PopBatchSuite::smaller);
        all.add(Differential.Stage.PARALLEL, "popLate", PopBatchSuite::late);
        all.add(Differential.Stage.PARALLEL, "popAttempt", PopBatchSuite::attempts);
        all.add(Differential.Stage.PARALLEL, "popPoison", PopBatchSuite::poison);
        all.add(Differential.Stage.PARALLEL, "popUnordered", PopBatchSuite::unordered);
        all.add(Differential.Stage.PARALLEL, "popReset", PopBatchSuite::reset);
    }

    private static Consumer<PopMessageRequestHeader> inOrder(int count) {
        return inOrder(count, UUID.randomUUID().toString());
    }

    private static Consumer<PopMessageRequestHeader> inOrder(int count, String attempt) {
        return header -> {
            header.setOrder(true);
            header.setAttemptId(attempt);
            header.setMaxMsgNums(count);
        };
    }

    /** Waits for messages, and observes their keys and attempts. */
    private static List<MessageExt> next(
        Scenario s, Popper p, String label, Consumer<PopMessageRequestHeader> edit)
        throws Exception {
        List<MessageExt> found = p.await(edit).getMsgFoundList();
        s.see(label, Popper.summary(found));
        return found;
    }

    private static void ack(Scenario s, Popper p, String label, MessageExt... messages)
        throws Exception {
        for (MessageExt message : messages) {
            s.see(label + "." + message.getKeys(), p.ack(Popper.handle(message)).getStatus());
        }
    }

    private static void fail(Popper p, MessageExt... messages) throws Exception {
        for (MessageExt message : messages) {
            p.change(Popper.handle(message), SHORT);
        }
    }

    /** The first message fails twice, and then the second one. */
    private static void partial(Scenario s) throws Exception {
        Popper p = Popper.with(s, "a", "b", "c", "d", "e", "f", "g");
        for (String round : List.of("first", "second")) {
            List<MessageExt> out = next(s, p, round, inOrder(3));
            ack(s, p, round + ".ack", out.get(2), out.get(1));
            p.brief(round + ".blocked", inOrder(3));
            fail(p, out.get(0));
        }
        List<MessageExt> third = p.brief("third", inOrder(3).andThen(PopBatchSuite::patiently));
        ack(s, p, "third.ack", third.get(0), third.get(2));
        fail(p, third.get(1));
        List<MessageExt> fourth = next(s, p, "fourth", inOrder(3));
        ack(s, p, "fourth.ack", fourth.get(2), fourth.get(1), fourth.get(0));
        p.brief("fifth", inOrder(3));
    }

    private static void patiently(PopMessageRequestHeader header) {
        header.setPollTime(Popper.TIMEOUT);
    }

    /** The failed message returns alone. */
    private static void smaller(Scenario s) throws Exception {
        Popper p = Popper.with(s, "a", "b", "c", "d");
        List<MessageExt> first = next(s, p, "first", inOrder(3));
        s.see("batchAck", p.batchAck(s.name, first.subList(1, 3)).getStatus());
        fail(p, first.get(0));
        ack(s, p, "ack", next(s, p, "alone", inOrder(1)).get(0));
        next(s, p, "rest", inOrder(3));
    }

    /** A whole batch expires. One ack comes before the next pop, and one after it. */
    private static void late(Scenario s) throws Exception {
        Popper p = Popper.with(s, "a", "b", "c", "d");
        List<MessageExt> first =
            next(s, p, "first", inOrder(3).andThen(header -> header.setInvisibleTime(SHORT)));
        Thread.sleep(2 * SHORT);
        ack(s, p, "expired", first.get(0));
        List<MessageExt> second = next(s, p, "second", inOrder(3));
        ack(s, p, "outdated", first.get(1));
        fail(p, second.toArray(new MessageExt[0]));
        next(s, p, "third", inOrder(3));
    }

    private static void attempts(Scenario s) throws Exception {
        Popper p = Popper.with(s, "a", "b", "c", "d");
        ack(s, p, "ack", next(s, p, "first", inOrder(3, "same")).get(1));
        ack(s, p, "ack", next(s, p, "afterSecondAck", inOrder(3, "same")).get(0));
        next(s, p, "afterFirstAck", inOrder(3, "same"));

        Consumer<PopMessageRequestHeader> expiring = inOrder(1, "same").andThen(header -> {
            header.setConsumerGroup(s.name + "-expiring");
            header.setInvisibleTime(SHORT);
        });
        p.await(expiring);
        Thread.sleep(2 * SHORT);
        next(s, p, "expired", expiring);

        Consumer<PopMessageRequestHeader> unordered = inOrder(1, "same").andThen(header -> {
            header.setConsumerGroup(s.name + "-unordered");
            header.setOrder(false);
        });
        p.await(unordered);
        next(s, p, "unordered", unordered);
    }

    /** The consumer stops at the first message, which has one retry. */
    private static void poison(Scenario s) throws Exception {
        Popper p = Popper.with(s, "a", "b", "c");
        p.group(config -> config.setRetryMaxTimes(1));
        for (String round : List.of("first", "second", "third")) {
            next(s, p, round, inOrder(3).andThen(header -> header.setInvisibleTime(SHORT)));
        }
    }

    private static void unordered(Scenario s) throws Exception {
        Popper p = Popper.with(s, "a", "b", "c", "d");
        List<MessageExt> first = next(s, p, "first", header -> header.setMaxMsgNums(3));
        ack(s, p, "ack", first.get(2), first.get(1));
        next(s, p, "unblocked", PopSuite.ALL);
        p.change(Popper.handle(first.get(0)), 1000);
        next(s, p, "again", PopSuite.ALL);
    }

    /** The consumer has gone when its group is sent back. */
    private static void reset(Scenario s) throws Exception {
        Popper p = Popper.with(s, "a", "b", "c");
        p.batchAck(s.name, p.await(PopSuite.ALL).getMsgFoundList());
        Scenario.await("the offset", () -> PopSuite.progress(s).getConsumerOffset() == 3);
        s.admin.resetOffsetByQueueId(s.leader, s.name, s.name, 0, 1);
        OffsetWrapper progress = PopSuite.progress(s);
        s.see("inFlight", progress.getPullOffset() - progress.getConsumerOffset());
    }
}

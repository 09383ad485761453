import apache.rocketmq.v2.ClientType;
import apache.rocketmq.v2.Message;
import apache.rocketmq.v2.ReceiveMessageRequest;
import com.google.protobuf.util.Durations;
import java.util.List;
import java.util.UUID;
import java.util.function.Consumer;

/** Batches that are acknowledged in part, out of order, late or never, and repeated receives. */
final class GrpcBatchSuite implements Differential.Suite {
    private static final long SHORT = 200;
    /** The shortest invisible time of a receive. */
    private static final long SHORTEST = 10_000;

    @Override
    public void register(Differential all) {
        all.add(Differential.Stage.PARALLEL, "expiredBatch", GrpcBatchSuite::expired);
        all.add(Differential.Stage.PARALLEL, "partial", GrpcBatchSuite::partial);
        all.add(Differential.Stage.PARALLEL, "attempt", GrpcBatchSuite::attempts);
        all.add(Differential.Stage.PARALLEL, "poison", GrpcBatchSuite::poison);
        all.add(Differential.Stage.PARALLEL, "twoTypes", GrpcBatchSuite::twoTypes);
        all.add(Differential.Stage.PARALLEL, "orderlyGroup", GrpcBatchSuite::orderlyGroup);
        all.add(Differential.Stage.PARALLEL, "afterReset", GrpcBatchSuite::reset);
    }

    private static Rpc fill(Rpc rpc, String... keys) throws Exception {
        for (String key : keys) {
            rpc.store(rpc.message(key, GrpcSendSuite.fifo("g")));
        }
        return rpc;
    }

    private static Consumer<ReceiveMessageRequest.Builder> batch(int size) {
        return batch(size, UUID.randomUUID().toString());
    }

    private static Consumer<ReceiveMessageRequest.Builder> batch(int size, String attempt) {
        return request -> request.setBatchSize(size).setAttemptId(attempt);
    }

    private static void ack(Rpc rpc, String label, Message... messages) throws Exception {
        rpc.call(label + ".status",
            () -> rpc.stub().ackMessage(rpc.ack(messages).build()).getStatus());
    }

    private static void fail(Rpc rpc, Message... messages) {
        for (Message message : messages) {
            rpc.stub().changeInvisibleDuration(rpc.change(message, SHORT).build());
        }
    }

    /** The first message fails twice, and then the second one. */
    private static void partial(Scenario s) throws Exception {
        Rpc rpc = fill(Rpc.consumer(s, "FIFO"), "a", "b", "c", "d", "e", "f", "g");
        for (String round : List.of("first", "second")) {
            List<Message> out = rpc.brief(round, rpc.await(batch(3)));
            ack(rpc, round + ".ack", out.get(2), out.get(1));
            fail(rpc, out.get(0));
        }
        List<Message> third = rpc.brief("third", rpc.await(batch(3)));
        ack(rpc, "third.ack", third.get(0), third.get(2));
        rpc.brief("blocked", rpc.receive(batch(3)));
        fail(rpc, third.get(1));
        List<Message> fourth = rpc.brief("fourth", rpc.await(batch(3)));
        ack(rpc, "outdated.ack", third.get(2));
        rpc.call("outdated.change", rpc.change(third.get(2), Rpc.HIDDEN));
        for (int nth = 2; nth >= 0; nth--) {
            ack(rpc, "fourth.ack" + nth, fourth.get(nth));
        }
        rpc.brief("fifth", rpc.await(batch(3)));
    }

    private static void expired(Scenario s) throws Exception {
        Rpc rpc = fill(Rpc.consumer(s, "FIFO"), "a", "b", "c", "d");
        List<Message> first = rpc.brief("first", rpc.await(batch(3).andThen(
            request -> request.setInvisibleDuration(Durations.fromMillis(SHORTEST)))));
        ack(rpc, "inTime", first.get(0));
        Thread.sleep(SHORTEST + SHORT);
        rpc.call("late", rpc.ack(first.get(1), first.get(2)));
        List<Message> second = rpc.brief("second", rpc.await(batch(3)));
        rpc.call("mixed", rpc.ack(second.get(0), first.get(2)));
    }

    private static void attempts(Scenario s) throws Exception {
        Rpc rpc = fill(Rpc.consumer(s, "FIFO"), "a", "b", "c", "d");
        ack(rpc, "ackSecond", rpc.brief("first", rpc.await(batch(3, "same"))).get(1));
        ack(rpc, "ackFirst", rpc.brief("afterSecondAck", rpc.await(batch(3, "same"))).get(0));
        rpc.brief("afterFirstAck", rpc.await(batch(3, "same")));
    }

    /** The consumer stops at the first message, which has one retry. */
    private static void poison(Scenario s) throws Exception {
        Rpc.topic(s, s.name, "FIFO", 1);
        Rpc.group(s, s.name, config -> {
            config.setConsumeMessageOrderly(true);
            config.setRetryMaxTimes(1);
        });
        Rpc rpc = new Rpc(s, "a");
        rpc.open(rpc.subscription(ClientType.SIMPLE_CONSUMER, s.name));
        fill(rpc, "a", "b", "c", "d");
        for (String round : List.of("first", "second")) {
            fail(rpc, rpc.brief(round, rpc.await(batch(3))).toArray(new Message[0]));
        }
        rpc.brief("third", rpc.await(request -> request.setBatchSize(3)));
    }

    /** The group is created by its first use, which is with a FIFO topic. */
    private static void twoTypes(Scenario s) throws Exception {
        String normal = s.name + "-normal";
        Rpc.topic(s, s.name, "FIFO", 1);
        Rpc.topic(s, normal, "NORMAL", 1);
        Rpc rpc = new Rpc(s, "a");
        rpc.open(rpc.subscription(ClientType.SIMPLE_CONSUMER, s.name));
        fill(rpc, "fifo").brief("fifo", rpc.await());
        for (String key : List.of("failing", "next")) {
            rpc.send(rpc.message(key).setTopic(Rpc.resource(normal)));
            rpc.brief(key, rpc.receive(request -> request.getMessageQueueBuilder()
                .setTopic(Rpc.resource(normal))));
        }
    }

    /** An operator has made the group orderly, so a normal topic is ordered too. */
    private static void orderlyGroup(Scenario s) throws Exception {
        Rpc.topic(s, s.name, "NORMAL", 1);
        Rpc.group(s, s.name, config -> config.setConsumeMessageOrderly(true));
        Rpc rpc = new Rpc(s, "a");
        rpc.open(rpc.subscription(ClientType.SIMPLE_CONSUMER, s.name));
        for (String key : List.of("failing", "next")) {
            rpc.store(rpc.message(key));
            rpc.brief(key, rpc.receive(batch(1)));
        }
    }

    private static void reset(Scenario s) throws Exception {
        Rpc rpc = Rpc.consumer(s, "NORMAL");
        rpc.store(rpc.message("a"));
        rpc.store(rpc.message("b"));
        List<Message> out = rpc.brief("first", rpc.await());
        s.admin.resetOffsetByQueueId(s.leader, s.name, s.name, 0, 2);
        ack(rpc, "outdated.ack", out.get(0));
        rpc.call("outdated.change", rpc.change(out.get(1), Rpc.HIDDEN));
    }
}

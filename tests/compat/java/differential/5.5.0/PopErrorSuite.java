import java.util.List;
import org.apache.rocketmq.common.TopicConfig;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.remoting.protocol.subscription.SubscriptionGroupConfig;

/** POP requests with invalid or out-of-range input. */
final class PopErrorSuite implements Differential.Suite {
    private static final long TOO_LONG = 13 * 3_600_000L;

    @Override
    public void register(Differential all) {
        all.add(Differential.Stage.PARALLEL, "badPop", PopErrorSuite::pops);
        all.add(Differential.Stage.PARALLEL, "badAck", PopErrorSuite::acks);
    }

    private static void pops(Scenario s) throws Exception {
        Popper p = Popper.with(s);
        p.brief("unknownTopic", header -> header.setTopic(s.name + "-absent"));
        p.brief("badQueue", header -> header.setQueueId(1));
        p.brief("negativeQueue", header -> header.setQueueId(-2));
        p.brief("batch33", header -> header.setMaxMsgNums(33));
        p.brief("range.batch0", header -> header.setMaxMsgNums(0));
        p.brief("range.batchNegative", header -> header.setMaxMsgNums(-1));
        p.brief("range.invisibleMax", header -> header.setInvisibleTime(Long.MAX_VALUE));
        p.brief("range.invisible0", header -> header.setInvisibleTime(0));
        p.brief("range.invisibleNegative", header -> header.setInvisibleTime(-1));
        p.brief("range.invisible13h", header -> header.setInvisibleTime(TOO_LONG));
        p.brief("negativePoll", header -> header.setPollTime(-1));
        p.brief("badInitMode", header -> header.setInitMode(7));
        p.brief("badGroup", header -> header.setConsumerGroup("no spaces"));
        p.brief("noGroup", header -> header.setConsumerGroup(null));

        SubscriptionGroupConfig disabled = new SubscriptionGroupConfig();
        disabled.setGroupName(s.name + "-disabled");
        disabled.setConsumeEnable(false);
        s.admin.createAndUpdateSubscriptionGroupConfig(s.leader, disabled);
        p.brief("disabledGroup", header -> header.setConsumerGroup(disabled.getGroupName()));

        p.send(Scenario.message(s.name, "a"), 0);
        p.brief("slowClock", header -> header.setBornTime(System.currentTimeMillis() - 60_000));
        s.admin.createAndUpdateTopicConfig(s.leader, new TopicConfig(s.name, 1, 1, 2));
        p.brief("writeOnlyTopic", PopSuite.ALL);
    }

    private static void acks(Scenario s) throws Exception {
        Popper p = Popper.with(s, "a", "b", "c");
        List<MessageExt> out = p.pop(PopSuite.ALL).getMsgFoundList();
        String handle = Popper.handle(out.get(0));
        String absent = s.name + "-absent";
        s.call("ack.unknownTopic", () -> p.ack(handle, h -> h.setTopic(absent)));
        s.call("ack.unknownGroup", () -> p.ack(handle, h -> h.setConsumerGroup(absent)));
        s.call("ack.badQueue", () -> p.ack(handle, h -> h.setQueueId(1)));
        s.call("ack.negativeQueue", () -> p.ack(handle, h -> h.setQueueId(-1)));
        s.call("ack.pastEnd", () -> p.ack(handle, h -> h.setOffset(99L)));
        s.call("ack.negativeOffset", () -> p.ack(handle, h -> h.setOffset(-1L)));
        s.call("ack.malformed", () -> p.ack(handle, h -> h.setExtraInfo("nonsense")));
        s.call("ack.noHandle", () -> p.ack(handle, h -> h.setExtraInfo(null)));
        s.call("ack.forged", () -> p.ack(handle.replaceFirst(" \\d{13} ", " 1000000000000 ")));
        s.call("batch.unknownTopic", () -> p.batchAck(absent, out));
        s.call("batch.empty", () -> p.batchAck(s.name, List.of()));

        s.call("change.unknownTopic", () -> p.change(handle, h -> h.setTopic(absent)));
        s.call("change.badQueue", () -> p.change(handle, h -> h.setQueueId(1)));
        s.call("change.pastEnd", () -> p.change(handle, h -> h.setOffset(99L)));
        s.call("change.malformed", () -> p.change(handle, h -> h.setExtraInfo("nonsense")));
        s.call("range.negative", () -> p.change(Popper.handle(out.get(1)), -1).getStatus());
        s.call("range.tooLong", () -> p.change(Popper.handle(out.get(2)), TOO_LONG).getStatus());
        s.call("ack.valid", () -> p.ack(handle));
        s.call("change.acked", () -> p.change(handle, Popper.HIDDEN).getStatus());
    }
}

import java.util.List;
import java.util.stream.Collectors;
import org.apache.rocketmq.client.consumer.DefaultLitePullConsumer;
import org.apache.rocketmq.client.consumer.DefaultMQPullConsumer;
import org.apache.rocketmq.client.consumer.MessageSelector;
import org.apache.rocketmq.client.consumer.PullResult;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.common.message.MessageQueue;

/** Pulls, filters, offset commits and resets. */
final class OffsetSuite implements Differential.Suite {
    private static final int COUNT = 20;

    @Override
    public void register(Differential all) {
        all.add(Differential.Stage.PARALLEL, "pulls", OffsetSuite::pulls);
        all.add(Differential.Stage.PARALLEL, "rewind", OffsetSuite::rewind);
        all.add(Differential.Stage.PARALLEL, "reset", OffsetSuite::reset);
        all.add(Differential.Stage.PARALLEL, "retryFilter", OffsetSuite::retryFilter);
    }

    private static MessageQueue fill(Scenario s, int count) throws Exception {
        MessageQueue queue = s.topic(s.name);
        DefaultMQProducer producer = s.producer();
        for (int i = 0; i < count; i++) {
            producer.send(Scenario.message(s.name, "m" + i));
        }
        s.awaitOffset(queue, count);
        return queue;
    }

    /** A 4.x client uses SQL92 only once a heartbeat has told it the broker's version. */
    private static void awaitSql(Scenario s, MessageQueue queue) throws Exception {
        MessageSelector any = MessageSelector.bySql("a = 1");
        Scenario.await("a heartbeat", () -> s.reader().pull(queue, any, 0, 1) != null);
    }

    private static void pulls(Scenario s) throws Exception {
        MessageQueue empty = s.topic(s.name + "-empty");
        MessageQueue queue = fill(s, 3);
        DefaultMQPullConsumer reader = s.reader();
        awaitSql(s, queue);
        s.call("found", () -> reader.pull(queue, "Tag", 1, 1));
        s.call("atEnd", () -> reader.pull(queue, "*", 3, 32));
        s.call("pastEnd", () -> reader.pull(queue, "*", 9, 32));
        s.call("empty", () -> reader.pull(empty, "*", 0, 32));
        s.call("emptyPastEnd", () -> reader.pull(empty, "*", 9, 32));
        s.call("noTagMatches", () -> reader.pull(queue, "Other", 0, 32));
        s.call("noSqlMatches", () -> reader.pull(queue, MessageSelector.bySql("a = 1"), 0, 32));
        s.call("badSql", () -> keys(reader.pull(queue, MessageSelector.bySql("a = = 1"), 0, 32)));
        s.call("badQueue", () -> reader.pull(Scenario.queue(s.name, 5), "*", 0, 1));
        s.call("badTopic", () -> reader.pull(Scenario.queue("absent", 0), "*", 0, 1));
        s.call("min", () -> reader.minOffset(queue));
        s.call("max", () -> reader.maxOffset(queue));
        s.call("searchPast", () -> reader.searchOffset(queue, 1));
        s.call("searchFuture", () -> reader.searchOffset(queue, Long.MAX_VALUE));
        s.call("searchEmpty", () -> reader.searchOffset(empty, 1));
        s.call("earliest", () -> reader.earliestMsgStoreTime(queue));
        s.call("earliestEmpty", () -> reader.earliestMsgStoreTime(empty));
        s.call("newGroup", () -> reader.fetchConsumeOffset(queue, true));
        s.call("newGroupEmpty", () -> reader.fetchConsumeOffset(empty, true));
        String group = reader.getConsumerGroup();
        s.run("commit", () -> s.admin.updateConsumeOffset(s.leader, group, queue, 2));
        s.call("committed", () -> reader.fetchConsumeOffset(queue, true));
        s.run("commitPastEnd", () -> s.admin.updateConsumeOffset(s.leader, group, queue, 9));
    }

    /** What a Flink job does when it restores a checkpoint. */
    private static void rewind(Scenario s) throws Exception {
        MessageQueue queue = fill(s, COUNT);
        DefaultLitePullConsumer first = litePull(s, queue);
        s.see("firstRun", drain(first));
        commit(s, first, queue, COUNT);
        first.seek(queue, 5);
        commit(s, first, queue, 5);
        first.shutdown();
        DefaultLitePullConsumer second = litePull(s, queue);
        s.onClose(second::shutdown);
        s.see("secondRun", drain(second));
    }

    private static DefaultLitePullConsumer litePull(Scenario s, MessageQueue queue)
        throws Exception {
        DefaultLitePullConsumer consumer = s.configure(new DefaultLitePullConsumer(s.name));
        consumer.setAutoCommit(false);
        consumer.start();
        consumer.assign(List.of(queue));
        return consumer;
    }

    /** Polls up to the last message, and returns how many there were. */
    private static int drain(DefaultLitePullConsumer consumer) {
        for (int count = 0; ; ) {
            List<MessageExt> messages = consumer.poll(Scenario.TIMEOUT_MILLIS);
            count += messages.size();
            if (messages.isEmpty() || messages.stream().anyMatch(
                message -> message.getQueueOffset() == COUNT - 1)) {
                return count;
            }
        }
    }

    private static void commit(
        Scenario s, DefaultLitePullConsumer consumer, MessageQueue queue, long offset)
        throws Exception {
        consumer.getOffsetStore().updateOffset(queue, offset, false);
        consumer.getOffsetStore().persist(queue);
        Scenario.await("the commit of " + offset, () -> s.admin.examineConsumeStats(s.name, s.name)
            .getOffsetTable().get(queue).getConsumerOffset() == offset);
    }

    private static void reset(Scenario s) throws Exception {
        MessageQueue queue = fill(s, 3);
        s.topic("%RETRY%" + s.name + "-reader");
        DefaultMQPullConsumer reader = s.reader();
        String group = reader.getConsumerGroup();
        reader.pull(queue, "*", 0, 32);
        s.admin.updateConsumeOffset(s.leader, group, queue, 3);
        s.call("toStart", () -> s.admin.resetOffsetByTimestamp(s.name, group, 1, true));
        s.call("afterReset", () -> reader.fetchConsumeOffset(queue, true));
        s.call("pullAtOldOffset", () -> reader.pull(queue, "*", 3, 32));
        s.call("pullAtNewOffset", () -> reader.pull(queue, "*", 0, 32).getNextBeginOffset());
        s.call("toEnd", () -> s.admin.resetOffsetByTimestamp(s.name, group, -1, true));
        s.call("afterSkip", () -> reader.fetchConsumeOffset(queue, true));
        s.call("badGroup", () -> s.admin.resetOffsetByTimestamp(s.name, "absent", 1, true));
    }

    private static void retryFilter(Scenario s) throws Exception {
        MessageQueue retries = s.topic("%RETRY%" + s.name + "-reader");
        awaitSql(s, retries);
        sendLanes(s, retries);
        s.see("sql", keys(s.reader().pull(retries, MessageSelector.bySql("lane = 'gray'"), 0, 32)));
        s.see("tag", s.reader().pull(retries, "Other", 0, 32).getPullStatus());
    }

    /** Stores a retry of each lane. */
    static void sendLanes(Scenario s, MessageQueue retries) throws Exception {
        DefaultMQProducer producer = s.producer();
        for (String lane : List.of("base", "gray")) {
            Message message = Scenario.message(retries.getTopic(), lane);
            message.putUserProperty("lane", lane);
            message.getProperties().put("RETRY_TOPIC", s.name);
            producer.send(message);
        }
        s.awaitOffset(retries, 2);
    }

    private static String keys(PullResult pulled) {
        return pulled.getMsgFoundList() == null ? "" : pulled.getMsgFoundList().stream()
            .map(Message::getKeys).collect(Collectors.joining(","));
    }
}

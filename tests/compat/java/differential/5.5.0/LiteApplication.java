import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.rocketmq.client.consumer.DefaultLitePullConsumer;
import org.apache.rocketmq.common.UtilAll;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.common.message.MessageQueue;

/** An application with a lite pull consumer, which commits up to its first unfinished message. */
final class LiteApplication extends Application {
    private final Map<MessageQueue, Long> hungOffsets = new HashMap<>();
    private DefaultLitePullConsumer consumer;

    LiteApplication(String name, String position) {
        super(name, position);
    }

    @Override
    void start() throws Exception {
        hungOffsets.clear();
        pulls = new OpenPulls();
        consumer = new DefaultLitePullConsumer(name, pulls);
        configure(consumer);
        consumer.setAutoCommit(false);
        consumer.setConsumeFromWhere(position);
        consumer.setConsumeTimestamp(UtilAll.timeMillisToHumanString3(timestamp));
        consumer.setPullTimeDelayMillsWhenException(RETRY_MILLIS);
        consumer.subscribe(name, "*");
        consumer.start();
    }

    @Override
    boolean hasConsumed(MessageQueue queue, long end) {
        for (List<MessageExt> batch; !(batch = consumer.poll(1)).isEmpty();) {
            for (MessageExt message : batch) {
                if (!receive(message)) {
                    MessageQueue source = Operator.queue(name, message.getQueueId());
                    hungOffsets.put(source, message.getQueueOffset());
                }
            }
        }
        return true;
    }

    void seek(MessageQueue queue, long time) throws Exception {
        long offset = consumer.offsetForTimestamp(queue, time);
        pulls.expect(queue, offset);
        consumer.seek(queue, offset);
    }

    @Override
    Map<MessageQueue, Long> commit() throws Exception {
        consumer.commit(consumer.assignment(), false);
        consumer.commit(hungOffsets, false);
        consumer.getOffsetStore().persistAll(consumer.assignment());
        return consumer.getOffsetStore().cloneOffsetTable(name);
    }

    @Override
    void shutdown() {
        consumer.shutdown();
    }
}

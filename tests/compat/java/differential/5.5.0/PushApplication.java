import java.io.File;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.Semaphore;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.consumer.store.LocalFileOffsetStore;
import org.apache.rocketmq.client.consumer.store.ReadOffsetType;
import org.apache.rocketmq.client.impl.consumer.ProcessQueue;
import org.apache.rocketmq.common.UtilAll;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.common.message.MessageQueue;
import org.apache.rocketmq.remoting.protocol.heartbeat.MessageModel;

/** An application with a push consumer, clustering or broadcasting. */
final class PushApplication extends Application {
    private final boolean isBroadcasting;
    /** By each process queue that has had a delivery. A redirected pull replaces the queue. */
    private final Map<ProcessQueue, List<Long>> hungOffsets = new ConcurrentHashMap<>();
    private DefaultMQPushConsumer consumer;

    PushApplication(String name, String position, boolean isBroadcasting) {
        super(name, position);
        this.isBroadcasting = isBroadcasting;
    }

    @Override
    void start() throws Exception {
        pulls = new OpenPulls();
        consumer = new DefaultMQPushConsumer(name, pulls);
        configure(consumer);
        if (isBroadcasting) {
            consumer.setMessageModel(MessageModel.BROADCASTING);
            // The path of the offset file contains the client ID.
            consumer.setInstanceName(name);
        }
        consumer.setConsumeFromWhere(position);
        consumer.setConsumeTimestamp(UtilAll.timeMillisToHumanString3(timestamp));
        consumer.setPullTimeDelayMillsWhenException(RETRY_MILLIS);
        consumer.subscribe(name, "*");
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            consume(messages.get(0), processQueue(context.getMessageQueue()));
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        consumer.start();
    }

    private void consume(MessageExt message, ProcessQueue queue) {
        List<Long> hung = hungOffsets.computeIfAbsent(queue, key -> new CopyOnWriteArrayList<>());
        if (!receive(message)) {
            hung.add(message.getQueueOffset());
            new Semaphore(0).acquireUninterruptibly();
        }
    }

    private ProcessQueue processQueue(MessageQueue queue) {
        return consumer.getDefaultMQPushConsumerImpl().getRebalanceImpl().getProcessQueueTable()
            .get(queue);
    }

    @Override
    boolean hasConsumed(MessageQueue queue, long end) {
        ProcessQueue cached = processQueue(queue);
        if (cached == null) {
            return false;
        }
        long unfinished = cached.getMsgCount().get();
        List<Long> hung = hungOffsets.get(cached);
        if (hung == null) {
            return unfinished == 0;
        }
        // The client updates its offset just after it has removed a message from the cache.
        long offset = consumer.getOffsetStore().readOffset(queue, ReadOffsetType.READ_FROM_MEMORY);
        return unfinished == hung.size() && offset >= (hung.isEmpty() ? end : hung.get(0));
    }

    @Override
    Map<MessageQueue, Long> commit() {
        consumer.getDefaultMQPushConsumerImpl().persistConsumerOffset();
        return isBroadcasting ? Map.of() : consumer.getOffsetStore().cloneOffsetTable(name);
    }

    @Override
    void shutdown() {
        consumer.shutdown();
    }

    void deleteOffsetFile() {
        String directory = LocalFileOffsetStore.LOCAL_OFFSET_STORE_DIR;
        UtilAll.deleteFile(new File(directory, consumer.buildMQClientId()));
    }
}

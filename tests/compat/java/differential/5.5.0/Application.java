import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.ArrayList;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import org.apache.rocketmq.client.ClientConfig;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.common.message.MessageQueue;

/** The application of a sequence. Each start creates a new consumer with its own connection. */
abstract class Application {
    static final int RETRY_MILLIS = 200;

    final String name;
    final ConsumeFromWhere position;
    long timestamp;
    /** Null while the application is stopped. */
    OpenPulls pulls;
    private final List<String> got = new ArrayList<>();
    private String hanging;

    Application(String name, String position) {
        this.name = name;
        this.position =
            ConsumeFromWhere.valueOf("CONSUME_FROM_" + position.toUpperCase(Locale.ROOT));
    }

    abstract void start() throws Exception;

    abstract void shutdown();

    /** Whether the listener has seen all pulled messages of a queue. */
    abstract boolean hasConsumed(MessageQueue queue, long end);

    /** Sends the consumer's offset commits, which have no response, and returns their offsets. */
    abstract Map<MessageQueue, Long> commit() throws Exception;

    void configure(ClientConfig client) {
        client.setPollNameServerInterval(500);
        client.setHeartbeatBrokerInterval(2000);
        client.setMqClientApiTimeout(Operator.TIMEOUT_MILLIS);
        // Each step ends with a commit. Periodic ones would race with RocketMQ's resets.
        client.setPersistConsumerOffsetInterval(Integer.MAX_VALUE);
    }

    void stop() {
        shutdown();
        pulls = null;
    }

    /** Waits until a running consumer long-polls at the end of each queue. */
    void settle(Map<MessageQueue, Long> ends) throws Exception {
        if (pulls != null) {
            Sequences.await(ends, () -> ends.keySet().stream().allMatch(queue ->
                pulls.isAt(queue, ends.get(queue)) && hasConsumed(queue, ends.get(queue))));
        }
    }

    synchronized void hangOn(int queueId, int number) {
        hanging = queueId + ":" + number;
    }

    /** Records a delivery. Returns false if the application never finishes this message. */
    synchronized boolean receive(MessageExt message) {
        String id = message.getQueueId() + ":" + new String(message.getBody(), UTF_8);
        got.add(id);
        boolean hangs = id.equals(hanging);
        if (hangs) {
            hanging = null;
        }
        return !hangs;
    }

    /** The deliveries since the last call, each as {@code queue:number}. */
    synchronized String take() {
        String all = String.join(" ", got);
        got.clear();
        return all;
    }
}

import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.stream.Collectors;
import java.util.zip.CRC32;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.MessageSelector;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.ConsumeOrderlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.consumer.listener.MessageListenerOrderly;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.MessageClientExt;
import org.apache.rocketmq.common.message.MessageConst;
import org.apache.rocketmq.common.message.MessageExt;

/**
 * A push consumer. Prints {@code @got} for each message, {@code @queues} whenever the set of queues it holds changes, and shuts down
 * when its input ends.
 */
public final class Push {
    private static final int LARGE = 64 * 1024;
    private static int pause;

    private Push() {
    }

    public static void main(String[] args) throws Exception {
        Wire wire = new Wire(args);
        String topic = wire.text("topic");
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer(wire.text("group"));
        Portable.setMessageModel(consumer, wire.flag("broadcast"));
        consumer.setConsumeFromWhere(wire.text("from", "first").equals("first")
            ? ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET : ConsumeFromWhere.CONSUME_FROM_LAST_OFFSET);
        String sql = wire.text("sql", null);
        consumer.subscribe(topic, sql == null ? MessageSelector.byTag(wire.text("tags", "*")) : MessageSelector.bySql(sql));
        // Several consumers run in one home folder: the instance name keeps their client ids apart.
        consumer.setInstanceName(wire.text("instance", "DEFAULT"));
        // A race inside the client may cost a heartbeat. The next one would come only 30 s later by default.
        consumer.setHeartbeatBrokerInterval(wire.number("heartbeat", 3000));
        consumer.setPollNameServerInterval(wire.number("poll", consumer.getPollNameServerInterval()));
        // No listener may still print when the JVM runs its next driver.
        consumer.setAwaitTerminationMillisWhenShutdown(10000);
        // Time taken over each message and messages taken in advance, for a consumer that falls behind.
        pause = wire.number("pause", 0);
        if (pause > 0) {
            consumer.setConsumeThreadMin(1);
            consumer.setConsumeThreadMax(1);
            consumer.setPullThresholdForQueue(wire.number("ahead", 1000));
            consumer.setPullBatchSize(4);
        }
        if (wire.flag("orderly")) {
            consumer.registerMessageListener((MessageListenerOrderly) (messages, context) -> {
                messages.forEach(Push::got);
                return ConsumeOrderlyStatus.SUCCESS;
            });
        } else {
            consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
                messages.forEach(Push::got);
                try {
                    Thread.sleep(pause);
                } catch (InterruptedException stopped) {
                    Thread.currentThread().interrupt();
                }
                return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
            });
        }
        CountDownLatch end = Wire.untilInputEnds();
        consumer.start();
        Wire.say("ready", "client", consumer.buildMQClientId());
        String held = "";
        do {
            List<Integer> queues = Portable.queues(consumer, topic);
            String now = queues.stream().map(String::valueOf).collect(Collectors.joining(","));
            if (!now.equals(held)) {
                held = now;
                Wire.say("queues", "ids", held);
            }
        } while (!end.await(100, TimeUnit.MILLISECONDS));
        // The client does not wait for its listeners when it stores the offsets: what it has printed must be counted first.
        for (int i = 0; i < 100 && Portable.inHand(consumer) > 0; i++) {
            Thread.sleep(20);
        }
        consumer.shutdown();
        Wire.say("done");
    }

    static void got(MessageExt message) {
        say("got", message);
    }

    /** Prints a record of the given kind for one message. */
    static void say(String kind, MessageExt message) {
        byte[] body = message.getBody();
        Wire.say(kind, "body", body.length < LARGE ? new String(body, StandardCharsets.UTF_8) : digest(body),
            "queue", message.getQueueId(), "offset", message.getQueueOffset(), "id", message.getMsgId(),
            "offsetId", message instanceof MessageClientExt ? ((MessageClientExt) message).getOffsetMsgId() : "",
            "tags", message.getTags(), "keys", message.getKeys(),
            "number", message.getUserProperty("number"), "text", message.getUserProperty("text"),
            "times", message.getReconsumeTimes(), "broker", message.getBrokerName(), "topic", message.getTopic(),
            "retryTopic", message.getProperty(MessageConst.PROPERTY_RETRY_TOPIC),
            "origin", message.getProperty(MessageConst.PROPERTY_ORIGIN_MESSAGE_ID), "born", message.getBornTimestamp(),
            "at", System.currentTimeMillis());
    }

    private static String digest(byte[] body) {
        CRC32 crc = new CRC32();
        crc.update(body);
        return body.length + ":" + Long.toHexString(crc.getValue());
    }
}

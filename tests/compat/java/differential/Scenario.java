import java.nio.charset.StandardCharsets;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.TimeoutException;
import org.apache.rocketmq.client.ClientConfig;
import org.apache.rocketmq.client.consumer.DefaultMQPullConsumer;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.rebalance.AllocateMessageQueueAveragely;
import org.apache.rocketmq.client.exception.MQBrokerException;
import org.apache.rocketmq.client.exception.MQClientException;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.common.TopicConfig;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.common.message.MessageQueue;
import org.apache.rocketmq.tools.admin.DefaultMQAdminExt;

/** The clients of one scenario, which share a connection, and what they observe. */
final class Scenario implements AutoCloseable {
    static final int TIMEOUT_MILLIS = 20_000;
    static final String BROKER = "RaftNode00";
    private static final long WAIT_MILLIS = 60_000;

    /** A call without a result. */
    interface Action {
        void run() throws Exception;
    }

    final String name;
    final String leader;
    final String follower;
    final Wire wire;
    final Responses responses = new Responses();
    final DefaultMQAdminExt admin = new DefaultMQAdminExt(responses, TIMEOUT_MILLIS);
    /** The headers of the responses to the last call. */
    List<Map<String, Object>> headers;

    private final Deque<Runnable> shutdowns = new ArrayDeque<>();
    private DefaultMQPullConsumer reader;

    Scenario(String name, Wire wire) throws MQClientException {
        this.name = name;
        this.wire = wire;
        leader = wire.text("leader");
        follower = wire.text("follower");
        configure(admin).start();
        onClose(admin::shutdown);
    }

    void see(String label, Object value) {
        Fields.of(name + "." + label, value)
            .forEach((path, text) -> Wire.say("seen", "path", path, "value", text));
    }

    /** Observes the result or the exception of a call, and its responses. Null after a failure. */
    <T> T call(String label, Callable<T> call) {
        responses.take();
        T result = null;
        try {
            result = call.call();
            see(label, result);
        } catch (Exception cause) {
            see(label + ".exception", cause.getClass().getSimpleName());
            if (cause instanceof MQBrokerException) {
                see(label + ".exceptionCode", ((MQBrokerException) cause).getResponseCode());
            } else if (cause instanceof MQClientException) {
                see(label + ".exceptionCode", ((MQClientException) cause).getResponseCode());
            }
        }
        headers = responses.take();
        see(label + ".response", headers);
        return result;
    }

    void run(String label, Action action) {
        call(label, () -> {
            action.run();
            return "returned";
        });
    }

    /** Polls until a condition holds. An exception counts as false. */
    static void await(String what, Callable<Boolean> condition) throws Exception {
        long deadline = System.currentTimeMillis() + WAIT_MILLIS;
        Exception failure = new TimeoutException("waiting for " + what);
        while (System.currentTimeMillis() < deadline) {
            try {
                if (condition.call()) {
                    return;
                }
            } catch (MQClientException | MQBrokerException notYet) {
                failure.addSuppressed(notYet);
            }
            Thread.sleep(100);
        }
        throw failure;
    }

    /** Creates a topic with one queue, and waits for its route. */
    MessageQueue topic(String topic) throws Exception {
        return topic(new TopicConfig(topic, 1, 1, 6));
    }

    MessageQueue topic(TopicConfig config) throws Exception {
        String topic = config.getTopicName();
        admin.createAndUpdateTopicConfig(leader, config);
        await("a route", () -> admin.examineTopicRouteInfo(topic) != null);
        return queue(topic, 0);
    }

    static MessageQueue queue(String topic, int id) {
        return new MessageQueue(topic, BROKER, id);
    }

    static Message message(String topic, String key) {
        byte[] body = ("body of " + key).getBytes(StandardCharsets.UTF_8);
        Message message = new Message(topic, "Tag", key, 7, body, true);
        message.putUserProperty("lane", "gray");
        return message;
    }

    /** Waits for the first message of a queue. */
    MessageExt first(MessageQueue queue) throws Exception {
        awaitOffset(queue, 1);
        // The broker may have created the topic a moment ago.
        await("a route", () -> admin.examineTopicRouteInfo(queue.getTopic()) != null);
        return reader().pull(queue, "*", 0, 1, TIMEOUT_MILLIS).getMsgFoundList().get(0);
    }

    void awaitOffset(MessageQueue queue, long offset) throws Exception {
        await("messages in " + queue.getTopic(), () -> admin.maxOffset(queue) >= offset);
    }

    DefaultMQPullConsumer reader() throws MQClientException {
        if (reader == null) {
            reader = new DefaultMQPullConsumer(name + "-reader", responses);
            configure(reader).start();
            onClose(reader::shutdown);
        }
        return reader;
    }

    DefaultMQProducer producer() throws MQClientException {
        return start(new DefaultMQProducer(name + "-producer", responses));
    }

    <T extends DefaultMQProducer> T start(T producer) throws MQClientException {
        configure(producer).setSendMsgTimeout(TIMEOUT_MILLIS);
        producer.setRetryTimesWhenSendFailed(0);
        producer.start();
        onClose(producer::shutdown);
        return producer;
    }

    DefaultMQPushConsumer consumer() {
        return new DefaultMQPushConsumer(name, responses, new AllocateMessageQueueAveragely());
    }

    void start(DefaultMQPushConsumer consumer, String topic) throws MQClientException {
        responses.ignoreConsumers();
        configure(consumer).setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.subscribe(topic, "*");
        consumer.start();
        onClose(consumer::shutdown);
    }

    <T extends ClientConfig> T configure(T client) {
        client.setClientIP("127.0.0.1");
        client.setInstanceName(name);
        client.setPollNameServerInterval(2000);
        client.setHeartbeatBrokerInterval(2000);
        client.setMqClientApiTimeout(TIMEOUT_MILLIS);
        return client;
    }

    void onClose(Runnable shutdown) {
        shutdowns.push(shutdown);
    }

    @Override
    public void close() {
        shutdowns.forEach(Runnable::run);
    }
}

import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.ConsumeOrderlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.consumer.listener.MessageListenerOrderly;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.LocalTransactionState;
import org.apache.rocketmq.client.producer.SendCallback;
import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.client.utils.MessageUtil;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageAccessor;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.common.message.MessageQueue;

/** Each type of message through each path: delivery, retry, dead letter, and a second send. */
final class PathSuite implements Differential.Suite {
    /** Sends one type of message. */
    private interface Sender {
        void send(Scenario s, Message message) throws Exception;
    }

    private static final String NAMESPACE = "ns";

    @Override
    public void register(Differential all) {
        type(all, "transactional", true, (s, message) -> {
            DefaultMQProducer producer = TransactionSuite.producer(
                s, LocalTransactionState.COMMIT_MESSAGE, 1);
            s.call("defer", () -> producer.sendMessageInTransaction(message, null));
        });
        type(all, "delayed", true, deferred(message -> message.setDelayTimeLevel(2)));
        type(all, "timerAt", true, deferred(
            message -> timer(message, "TIMER_DELIVER_MS", System.currentTimeMillis() + 5000)));
        type(all, "timerSec", false, deferred(message -> timer(message, "TIMER_DELAY_SEC", 2)));
        type(all, "timerMs", false, deferred(message -> timer(message, "TIMER_DELAY_MS", 2000)));
        type(all, "timerPast", false, deferred(message -> timer(message, "TIMER_DELIVER_MS", 1)));
        type(all, "levelAndTimer", false, deferred(message -> {
            message.setDelayTimeLevel(1);
            timer(message, "TIMER_DELAY_SEC", 600);
        }));
        type(all, "plain", true, PathSuite::send);
        type(all, "compressed", false, (s, message) -> {
            message.setBody("x".repeat(10_000).getBytes(StandardCharsets.UTF_8));
            send(s, message);
        });
        type(all, "batch", false, (s, message) -> {
            DefaultMQProducer producer = s.producer();
            s.call("send", () -> producer.send(List.of(message, Scenario.message(s.name, "two"))));
            s.awaitOffset(Scenario.queue(s.name, 0), 2);
        });
        all.add(Differential.Stage.PARALLEL, "namespace", PathSuite::namespace);
        all.add(Differential.Stage.PARALLEL, "callbacks", PathSuite::callbacks);
        all.add(Differential.Stage.PARALLEL, "reply", PathSuite::reply);
        all.add(Differential.Stage.PARALLEL, "traced", PathSuite::traced);
    }

    static void timer(Message message, String property, long value) {
        // The 4.x client has no setters for timers.
        MessageAccessor.putProperty(message, property, String.valueOf(value));
    }

    private static void send(Scenario s, Message message) throws Exception {
        DefaultMQProducer producer = s.producer();
        s.call("send", () -> producer.send(message));
    }

    private static Sender deferred(Consumer<Message> defer) {
        return (s, message) -> {
            DefaultMQProducer producer = s.producer();
            producer.fetchPublishMessageQueues(message.getTopic());
            defer.accept(message);
            s.call("defer", () -> producer.send(message));
        };
    }

    private static void type(Differential all, String type, boolean orderlyToo, Sender sender) {
        all.add(Differential.Stage.PARALLEL, type, s -> {
            MessageQueue queue = s.topic(s.name);
            sender.send(s, Scenario.message(s.name, "one"));
            fail(s, s.consumer(), s.name, false);
            forward(s, queue);
        });
        if (orderlyToo) {
            all.add(Differential.Stage.PARALLEL, type + "Orderly", s -> {
                s.topic(s.name);
                sender.send(s, Scenario.message(s.name, "one"));
                fail(s, s.consumer(), s.name, true);
            });
        }
    }

    /** Fails the message with the key "one" until it is a dead letter. */
    private static void fail(
        Scenario s, DefaultMQPushConsumer consumer, String group, boolean orderly)
        throws Exception {
        s.topic("%RETRY%" + group);
        MessageQueue deadLetters = s.topic("%DLQ%" + group);
        consumer.setMaxReconsumeTimes(1);
        if (orderly) {
            consumer.setSuspendCurrentQueueTimeMillis(100);
            consumer.registerMessageListener((MessageListenerOrderly) (messages, context) ->
                accepts(s, messages.get(0)) ? ConsumeOrderlyStatus.SUCCESS
                    : ConsumeOrderlyStatus.SUSPEND_CURRENT_QUEUE_A_MOMENT);
        } else {
            consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) ->
                accepts(s, messages.get(0)) ? ConsumeConcurrentlyStatus.CONSUME_SUCCESS
                    : ConsumeConcurrentlyStatus.RECONSUME_LATER);
        }
        s.start(consumer, s.name);
        s.see("deadLetter", s.first(deadLetters));
    }

    private static boolean accepts(Scenario s, MessageExt message) {
        s.see("received." + message.getKeys() + message.getReconsumeTimes(), message);
        return !message.getKeys().equals("one");
    }

    /** Sends a received message on as it is, as bridges and replay tools do. */
    private static void forward(Scenario s, MessageQueue from) throws Exception {
        MessageQueue to = s.topic(s.name + "-copy");
        MessageExt message = s.first(from);
        message.setTopic(to.getTopic());
        DefaultMQProducer producer = s.start(new DefaultMQProducer(to.getTopic(), s.responses));
        s.call("forward", () -> producer.send(message));
        s.see("forwarded", s.first(to));

        MessageExt item = s.first(from);
        item.setTopic(to.getTopic());
        s.call("forwardInBatch", () -> producer.send(List.<Message>of(item)));
    }

    private static void namespace(Scenario s) throws Exception {
        s.topic(NAMESPACE + "%" + s.name);
        DefaultMQProducer producer = new DefaultMQProducer(s.name, s.responses);
        producer.setNamespace(NAMESPACE);
        s.start(producer);
        s.call("send", () -> producer.send(Scenario.message(s.name, "one")));
        DefaultMQPushConsumer consumer = s.consumer();
        consumer.setNamespace(NAMESPACE);
        fail(s, consumer, NAMESPACE + "%" + s.name, false);
    }

    private static void callbacks(Scenario s) throws Exception {
        MessageQueue queue = s.topic(s.name);
        DefaultMQProducer producer = s.producer();
        CompletableFuture<SendResult> result = new CompletableFuture<>();
        producer.send(Scenario.message(s.name, "async"), new SendCallback() {
            @Override
            public void onSuccess(SendResult sent) {
                result.complete(sent);
            }

            @Override
            public void onException(Throwable cause) {
                result.completeExceptionally(cause);
            }
        });
        s.see("send", result.get(Scenario.TIMEOUT_MILLIS, TimeUnit.MILLISECONDS));
        producer.sendOneway(Scenario.message(s.name, "oneway"));
        s.awaitOffset(queue, 2);
        s.call("pull", () -> s.reader().pull(queue, "*", 0, 32).getMsgFoundList());
    }

    private static void reply(Scenario s) throws Exception {
        s.topic(s.name);
        DefaultMQProducer producer = s.producer();
        CompletableFuture<SendResult> replied = new CompletableFuture<>();
        DefaultMQPushConsumer consumer = s.consumer();
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            s.see("request", messages.get(0));
            try {
                byte[] body = "reply".getBytes(StandardCharsets.UTF_8);
                replied.complete(
                    producer.send(MessageUtil.createReplyMessage(messages.get(0), body)));
            } catch (Exception cause) {
                replied.completeExceptionally(cause);
            }
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        s.start(consumer, s.name);
        s.see("reply", producer.request(Scenario.message(s.name, "one"), 60_000));
        s.see("send", replied.get(Scenario.TIMEOUT_MILLIS, TimeUnit.MILLISECONDS));
    }

    private static void traced(Scenario s) throws Exception {
        MessageQueue queue = s.topic(s.name);
        MessageQueue traces = s.topic(s.name + "-traces");
        DefaultMQProducer producer = new DefaultMQProducer(s.name, null, true, traces.getTopic());
        s.start(producer);
        s.see("send", producer.send(Scenario.message(s.name, "one")));
        s.see("received", s.first(queue));
        String trace = new String(s.first(traces).getBody(), StandardCharsets.UTF_8);
        List<String> fields = new ArrayList<>(List.of(trace.split("[\u0001\u0002]")));
        // The latency of the send.
        fields.remove(10);
        s.see("trace", fields);
    }
}

import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.function.Consumer;
import java.util.stream.Collectors;
import org.apache.rocketmq.client.consumer.AckCallback;
import org.apache.rocketmq.client.consumer.AckResult;
import org.apache.rocketmq.client.consumer.PopCallback;
import org.apache.rocketmq.client.consumer.PopResult;
import org.apache.rocketmq.client.impl.MQClientAPIImpl;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.common.constant.ConsumeInitMode;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageConst;
import org.apache.rocketmq.common.message.MessageDecoder;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.common.message.MessageQueue;
import org.apache.rocketmq.remoting.CommandCustomHeader;
import org.apache.rocketmq.remoting.protocol.RemotingCommand;
import org.apache.rocketmq.remoting.protocol.header.AckMessageRequestHeader;
import org.apache.rocketmq.remoting.protocol.header.ChangeInvisibleTimeRequestHeader;
import org.apache.rocketmq.remoting.protocol.header.ExtraInfoUtil;
import org.apache.rocketmq.remoting.protocol.header.PopMessageRequestHeader;
import org.apache.rocketmq.remoting.protocol.subscription.SubscriptionGroupConfig;

/** The client's POP calls, made synchronous. Topic and consumer group have the scenario's name. */
final class Popper {
    /** Longer than any scenario, so that a message returns only when the scenario says so. */
    static final long HIDDEN = 300_000;
    static final int TIMEOUT = Scenario.TIMEOUT_MILLIS;

    final MQClientAPIImpl api;
    final DefaultMQProducer producer;

    private final Scenario s;

    Popper(Scenario s) throws Exception {
        this.s = s;
        producer = s.producer();
        api = producer.getDefaultMQProducerImpl().getMqClientFactory().getMQClientAPIImpl();
    }

    /** Creates the scenario's topic with one queue, and sends one message for each key. */
    static Popper with(Scenario s, String... keys) throws Exception {
        s.topic(s.name);
        Popper popper = new Popper(s);
        for (String key : keys) {
            popper.send(Scenario.message(s.name, key), 0);
        }
        return popper;
    }

    /** Creates or changes the scenario's consumer group. */
    void group(Consumer<SubscriptionGroupConfig> edit) throws Exception {
        SubscriptionGroupConfig config = new SubscriptionGroupConfig();
        config.setGroupName(s.name);
        edit.accept(config);
        s.admin.createAndUpdateSubscriptionGroupConfig(s.leader, config);
    }

    void send(Message message, int queueId) throws Exception {
        MessageQueue queue = Scenario.queue(s.name, queueId);
        s.awaitOffset(queue, producer.send(message, queue).getQueueOffset() + 1);
    }

    Future<PopResult> start(Consumer<PopMessageRequestHeader> edit) throws Exception {
        PopMessageRequestHeader header = new PopMessageRequestHeader();
        header.setConsumerGroup(s.name);
        header.setTopic(s.name);
        header.setQueueId(-1);
        header.setMaxMsgNums(32);
        header.setInvisibleTime(HIDDEN);
        header.setInitMode(ConsumeInitMode.MIN);
        edit.accept(header);
        CompletableFuture<PopResult> result = new CompletableFuture<>();
        api.popMessageAsync(Scenario.BROKER, s.leader, header, 3 * TIMEOUT, new PopCallback() {
            @Override
            public void onSuccess(PopResult popped) {
                result.complete(popped);
            }

            @Override
            public void onException(Throwable cause) {
                result.completeExceptionally(cause);
            }
        });
        return result;
    }

    PopResult pop(Consumer<PopMessageRequestHeader> edit) throws Exception {
        try {
            return start(edit).get();
        } catch (ExecutionException failed) {
            throw failed.getCause() instanceof Exception ? (Exception) failed.getCause() : failed;
        }
    }

    /** Pops until there is a message. Only the last response is observed. */
    PopResult await(Consumer<PopMessageRequestHeader> edit) throws Exception {
        PopResult[] last = new PopResult[1];
        Scenario.await("a popped message", () -> {
            s.responses.take();
            last[0] = pop(edit.andThen(header -> header.setPollTime(2000)));
            return last[0].getMsgFoundList() != null;
        });
        return last[0];
    }

    /** Observes the response of one pop, and of its messages only keys and attempts. */
    List<MessageExt> brief(String label, Consumer<PopMessageRequestHeader> edit) {
        List<MessageExt> found = new ArrayList<>();
        s.call(label, () -> {
            PopResult result = pop(edit);
            if (result.getMsgFoundList() != null) {
                found.addAll(result.getMsgFoundList());
            }
            return result.getPopStatus() + " " + summary(found);
        });
        return found;
    }

    static String summary(List<MessageExt> messages) {
        return messages.stream().map(one -> one.getKeys() + "#" + one.getReconsumeTimes())
            .collect(Collectors.toList()).toString();
    }

    static String handle(MessageExt message) {
        return message.getProperty(MessageConst.PROPERTY_POP_CK);
    }

    AckResult ack(String handle) throws Exception {
        return ack(handle, header -> { });
    }

    AckResult ack(String handle, Consumer<AckMessageRequestHeader> edit) throws Exception {
        String[] parts = ExtraInfoUtil.split(handle);
        AckMessageRequestHeader header = new AckMessageRequestHeader();
        header.setConsumerGroup(s.name);
        header.setTopic(ExtraInfoUtil.getRealTopic(parts, s.name, s.name));
        header.setQueueId(ExtraInfoUtil.getQueueId(parts));
        header.setOffset(ExtraInfoUtil.getQueueOffset(parts));
        header.setExtraInfo(handle);
        edit.accept(header);
        Acked acked = new Acked();
        api.ackMessageAsync(s.leader, TIMEOUT, acked, header);
        return acked.get();
    }

    AckResult batchAck(String topic, List<MessageExt> messages) throws Exception {
        List<String> handles = messages.stream().map(Popper::handle).collect(Collectors.toList());
        Acked acked = new Acked();
        api.batchAckMessageAsync(s.leader, TIMEOUT, acked, topic, s.name, handles);
        return acked.get();
    }

    AckResult change(String handle, long millis) throws Exception {
        return change(handle, header -> header.setInvisibleTime(millis));
    }

    AckResult change(String handle, Consumer<ChangeInvisibleTimeRequestHeader> edit)
        throws Exception {
        String[] parts = ExtraInfoUtil.split(handle);
        ChangeInvisibleTimeRequestHeader header = new ChangeInvisibleTimeRequestHeader();
        header.setConsumerGroup(s.name);
        header.setTopic(ExtraInfoUtil.getRealTopic(parts, s.name, s.name));
        header.setQueueId(ExtraInfoUtil.getQueueId(parts));
        header.setOffset(ExtraInfoUtil.getQueueOffset(parts));
        header.setExtraInfo(handle);
        header.setInvisibleTime(HIDDEN);
        edit.accept(header);
        Acked acked = new Acked();
        api.changeInvisibleTimeAsync(Scenario.BROKER, s.leader, header, TIMEOUT, acked);
        return acked.get();
    }

    /** For requests that have no method in the client's API. */
    RemotingCommand invoke(int code, CommandCustomHeader header) throws Exception {
        RemotingCommand request = RemotingCommand.createRequestCommand(code, header);
        return api.getRemotingClient().invokeSync(s.leader, request, 3 * TIMEOUT);
    }

    static List<MessageExt> records(RemotingCommand response) {
        byte[] body = response.getBody();
        return body == null ? List.of() : MessageDecoder.decodes(ByteBuffer.wrap(body));
    }

    private static final class Acked extends CompletableFuture<AckResult> implements AckCallback {
        @Override
        public void onSuccess(AckResult result) {
            complete(result);
        }

        @Override
        public void onException(Throwable cause) {
            completeExceptionally(cause);
        }
    }
}

import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.PopResult;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.common.TopicConfig;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.common.message.MessageQueueAssignment;
import org.apache.rocketmq.common.message.MessageRequestMode;
import org.apache.rocketmq.remoting.protocol.RemotingCommand;
import org.apache.rocketmq.remoting.protocol.RequestCode;
import org.apache.rocketmq.remoting.protocol.body.MessageRequestModeSerializeWrapper;
import org.apache.rocketmq.remoting.protocol.header.NotificationRequestHeader;
import org.apache.rocketmq.remoting.protocol.header.PeekMessageRequestHeader;
import org.apache.rocketmq.remoting.protocol.header.PollingInfoRequestHeader;
import org.apache.rocketmq.remoting.protocol.heartbeat.MessageModel;

/** Peek, notification, polling info, assignments and request modes. */
final class PopQuerySuite implements Differential.Suite {
    private static final String ABSENT = "popAbsent";

    @Override
    public void register(Differential all) {
        all.add(Differential.Stage.PARALLEL, "popPush", s -> push(s, MessageRequestMode.POP));
        all.add(Differential.Stage.PARALLEL, "pullPush", s -> push(s, MessageRequestMode.PULL));
        all.add(Differential.Stage.PARALLEL, "peek", PopQuerySuite::peeks);
        all.add(Differential.Stage.PARALLEL, "notification", PopQuerySuite::notifications);
        all.add(Differential.Stage.PARALLEL, "polling", PopQuerySuite::polling);
        all.add(Differential.Stage.PARALLEL, "assignment", PopQuerySuite::assignments);
    }

    private static void peeks(Scenario s) throws Exception {
        Popper p = Popper.with(s);
        s.call("empty", () -> peek(s, p, header -> { }));
        for (String key : List.of("a", "b", "c")) {
            p.send(Scenario.message(s.name, key), 0);
        }
        s.call("first", () -> peek(s, p, header -> header.setMaxMsgNums(1)));
        s.call("all", () -> Popper.summary(peek(s, p, header -> { })));
        p.pop(PopSuite.ONE);
        s.call("afterPop", () -> Popper.summary(peek(s, p, header -> header.setQueueId(0))));
        s.call("unknownTopic", () -> peek(s, p, header -> header.setTopic(ABSENT)));
        s.call("badQueue", () -> peek(s, p, header -> header.setQueueId(1)));
    }

    private static List<MessageExt> peek(
        Scenario s, Popper p, Consumer<PeekMessageRequestHeader> edit) throws Exception {
        PeekMessageRequestHeader header = new PeekMessageRequestHeader();
        header.setConsumerGroup(s.name);
        header.setTopic(s.name);
        header.setQueueId(-1);
        header.setMaxMsgNums(32);
        edit.accept(header);
        return Popper.records(p.invoke(RequestCode.PEEK_MESSAGE, header));
    }

    private static void notifications(Scenario s) throws Exception {
        Popper p = Popper.with(s);
        s.run("empty", () -> notification(s, p, header -> { }));
        s.run("pollEnds", () -> notification(s, p, header -> header.setPollTime(200)));
        p.send(Scenario.message(s.name, "a"), 0);
        s.run("ready", () -> notification(s, p, header -> { }));
        for (String tag : List.of("Tag", "Other")) {
            s.run("filter" + tag, () -> notification(s, p, header -> {
                header.setExpType("TAG");
                header.setExp(tag);
            }));
        }
        p.pop(PopSuite.ALL);
        s.run("hidden", () -> notification(s, p, header -> { }));
        s.run("unknownTopic", () -> notification(s, p, header -> header.setTopic(ABSENT)));
        s.run("badQueue", () -> notification(s, p, header -> header.setQueueId(1)));

        Future<?> sent = CompletableFuture.runAsync(() -> {
            try {
                p.send(Scenario.message(s.name, "b"), 0);
            } catch (Exception cause) {
                throw new IllegalStateException(cause);
            }
        }, CompletableFuture.delayedExecutor(300, TimeUnit.MILLISECONDS));
        s.see("woken", notification(s, p, header -> header.setPollTime(30_000)).getExtFields());
        sent.get();
    }

    static RemotingCommand notification(
        Scenario s, Popper p, Consumer<NotificationRequestHeader> edit) throws Exception {
        NotificationRequestHeader header = new NotificationRequestHeader();
        header.setConsumerGroup(s.name);
        header.setTopic(s.name);
        header.setQueueId(-1);
        edit.accept(header);
        return p.invoke(RequestCode.NOTIFICATION, header);
    }

    private static void polling(Scenario s) throws Exception {
        Popper p = Popper.with(s);
        s.call("none", () -> polls(s, p, s.name, -1));
        s.call("unknownTopic", () -> polls(s, p, ABSENT, -1));
        s.call("badQueue", () -> polls(s, p, s.name, 1));
        Future<PopResult> held = p.start(header -> header.setPollTime(50_000));
        Scenario.await("a long poll", () -> !"0".equals(polls(s, p, s.name, -1)));
        s.call("one", () -> polls(s, p, s.name, -1));
        p.send(Scenario.message(s.name, "a"), 0);
        s.see("woken", Popper.summary(held.get().getMsgFoundList()));
        s.call("after", () -> polls(s, p, s.name, -1));
    }

    private static String polls(Scenario s, Popper p, String topic, int queue) throws Exception {
        PollingInfoRequestHeader header = new PollingInfoRequestHeader();
        header.setConsumerGroup(s.name);
        header.setTopic(topic);
        header.setQueueId(queue);
        RemotingCommand response = p.invoke(RequestCode.POLLING_INFO, header);
        return response.getCode() == 0 ? response.getExtFields().get("pollingNum") : null;
    }

    private static void assignments(Scenario s) throws Exception {
        s.topic(new TopicConfig(s.name, 2, 2, 6));
        Popper p = new Popper(s);
        assigned(s, p, "noConsumer", s.name, "nobody", "AVG", MessageModel.CLUSTERING);
        DefaultMQPushConsumer consumer = s.consumer();
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) ->
            ConsumeConcurrentlyStatus.CONSUME_SUCCESS);
        s.start(consumer, s.name);
        Scenario.await("the consumer", () -> s.admin.examineConsumerConnectionInfo(s.name) != null);
        String id = consumer.buildMQClientId();
        assigned(s, p, "pull", s.name, id, "AVG", MessageModel.CLUSTERING);
        assigned(s, p, "circle", s.name, id, "AVG_BY_CIRCLE", MessageModel.CLUSTERING);
        assigned(s, p, "badStrategy", s.name, id, "NONE", MessageModel.CLUSTERING);
        assigned(s, p, "stranger", s.name, "nobody", "AVG", MessageModel.CLUSTERING);
        assigned(s, p, "broadcast", s.name, "nobody", "AVG", MessageModel.BROADCASTING);
        assigned(s, p, "unknownTopic", ABSENT, id, "AVG", MessageModel.CLUSTERING);
        for (int shared : new int[] {0, 1}) {
            s.run("setPop" + shared, () -> mode(s, s.name, MessageRequestMode.POP, shared));
            assigned(s, p, "pop" + shared, s.name, id, "AVG", MessageModel.CLUSTERING);
        }
        s.run("setRetryTopic", () -> mode(s, "%RETRY%" + s.name, MessageRequestMode.POP, 0));
        s.run("setUnknownTopic", () -> mode(s, ABSENT, MessageRequestMode.POP, 0));
        s.call("modes", () -> MessageRequestModeSerializeWrapper.decode(
            p.invoke(RequestCode.GET_ALL_MESSAGE_REQUEST_MODE, null).getBody(),
            MessageRequestModeSerializeWrapper.class).getMessageRequestModeMap().get(s.name));
        s.run("setPull", () -> mode(s, s.name, MessageRequestMode.PULL, 0));
        assigned(s, p, "pullAgain", s.name, id, "AVG", MessageModel.CLUSTERING);
    }

    private static void assigned(Scenario s, Popper p, String label, String topic, String client,
        String strategy, MessageModel model) {
        s.call(label, () -> {
            Set<MessageQueueAssignment> found = p.api.queryAssignment(
                s.leader, topic, s.name, client, strategy, model, Popper.TIMEOUT);
            return found == null ? "null" : List.of(found.stream()
                .map(MessageQueueAssignment::toString).sorted().toArray()).toString();
        });
    }

    private static void mode(Scenario s, String topic, MessageRequestMode mode, int shared)
        throws Exception {
        s.admin.setMessageRequestMode(s.leader, topic, s.name, mode, shared, Popper.TIMEOUT);
    }

    /** A push consumer whose queues the broker assigns. */
    private static void push(Scenario s, MessageRequestMode mode) throws Exception {
        Popper p = Popper.with(s);
        s.call("send", () -> p.producer.send(Scenario.message(s.name, "a")));
        mode(s, s.name, mode, 0);
        DefaultMQPushConsumer consumer = s.consumer();
        consumer.setClientRebalance(false);
        CompletableFuture<Void> consumed = new CompletableFuture<>();
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            s.see("consumed", messages);
            consumed.complete(null);
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        s.start(consumer, s.name);
        consumed.get(60, TimeUnit.SECONDS);
    }
}

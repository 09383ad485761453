import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.stream.Collectors;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.MessageSelector;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.LocalTransactionState;
import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.common.TopicConfig;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageQueue;
import org.apache.rocketmq.tools.admin.DefaultMQAdminExt;

/** What mqadmin and the dashboard query and change. */
final class AdminSuite implements Differential.Suite {
    @Override
    public void register(Differential all) {
        all.add(Differential.Stage.FIRST, "broker", AdminSuite::broker);
        all.add(Differential.Stage.FIRST, "pending", AdminSuite::pending);
        all.add(Differential.Stage.FIRST, "group", AdminSuite::group);
        all.add(Differential.Stage.PARALLEL, "topic", AdminSuite::topic);
        all.add(Differential.Stage.LAST, "filterSupportRetry", AdminSuite::filterSupportRetry);
        all.add(Differential.Stage.LAST, "drain", AdminSuite::drain);
    }

    private static void broker(Scenario s) {
        DefaultMQAdminExt admin = s.admin;
        s.call("cluster", admin::examineBrokerClusterInfo);
        s.call("topics", () -> admin.getAllTopicConfig(s.leader, Scenario.TIMEOUT_MILLIS));
        s.call("groups", () -> admin.getAllSubscriptionGroup(s.leader, Scenario.TIMEOUT_MILLIS));
        s.call("config", () -> admin.getBrokerConfig(s.leader));
        s.call("follower", () -> {
            Properties config = admin.getBrokerConfig(s.follower);
            config.keySet().retainAll(List.of("brokerId", "brokerRole", "dLegerSelfId"));
            return config;
        });
        s.call("runtime", () -> admin.fetchBrokerRuntimeStats(s.leader));
    }

    /** Runs while the system topics are empty, so that their offsets can be compared. */
    private static void pending(Scenario s) throws Exception {
        MessageQueue queue = s.topic(s.name);
        DefaultMQProducer producer = s.producer();
        Message delayed = Scenario.message(s.name, "delayed");
        delayed.setDelayTimeLevel(99);
        queries(s, "delayed", s.call("delayed.send", () -> producer.send(delayed)),
            Scenario.queue("SCHEDULE_TOPIC_XXXX", 5));
        Message timer = Scenario.message(s.name, "timer");
        timer.setDelayTimeSec(3600);
        queries(s, "timer", s.call("timer.send", () -> producer.send(timer)),
            Scenario.queue("rmq_sys_wheel_timer", 0));
        TransactionSuite.Open open = new TransactionSuite.Open(s, Scenario.message(s.name, "half"));
        queries(s, "half", open.sent, Scenario.queue("RMQ_SYS_TRANS_HALF_TOPIC", 0));
        open.end(LocalTransactionState.ROLLBACK_MESSAGE);
        s.call("topicStats", () -> s.admin.examineTopicStats(s.name));
        Message plain = Scenario.message(s.name, "plain");
        queries(s, "plain", s.call("plain.send", () -> producer.send(plain)), queue);
    }

    private static void queries(Scenario s, String key, SendResult sent, MessageQueue stored)
        throws Exception {
        DefaultMQAdminExt admin = s.admin;
        String topic = stored.getTopic();
        s.awaitOffset(stored, 1);
        Scenario.await("the index",
            () -> admin.queryMessage(topic, key, 32, 0, Long.MAX_VALUE) != null);
        s.call(key + ".byOffsetId", () -> admin.viewMessage(s.name, sent.getOffsetMsgId()));
        s.call(key + ".byKey", () -> admin.queryMessage(s.name, key, 32, 0, Long.MAX_VALUE)
            .getMessageList().size());
        s.call(key + ".byKeyWhereStored",
            () -> admin.queryMessage(topic, key, 32, 0, Long.MAX_VALUE));
        s.call(key + ".stats", () -> admin.examineTopicStats(topic).getOffsetTable().get(stored));
        s.call(key + ".units",
            () -> admin.queryConsumeQueue(s.leader, topic, stored.getQueueId(), 0, 10, null));
    }

    private static void group(Scenario s) throws Exception {
        DefaultMQAdminExt admin = s.admin;
        MessageQueue queue = s.topic(s.name);
        s.topic("%RETRY%" + s.name);
        SendResult sent = s.producer().send(Scenario.message(s.name, "one"));
        DefaultMQPushConsumer consumer = s.consumer();
        consumer.setPersistConsumerOffsetInterval(200);
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) ->
            ConsumeConcurrentlyStatus.CONSUME_SUCCESS);
        s.start(consumer, s.name);
        Scenario.await("commits in the topic and the retry topic", () -> {
            var offsets = admin.examineConsumeStats(s.name).getOffsetTable();
            return offsets.size() == 2 && offsets.get(queue).getConsumerOffset() == 1;
        });
        s.call("progress", () -> admin.examineConsumeStats(s.name).getOffsetTable());
        s.call("consumers", () -> admin.examineConsumerConnectionInfo(s.name));
        Scenario.await("the producer's heartbeat",
            () -> admin.examineProducerConnectionInfo(s.name + "-producer", s.name) != null);
        s.call("producers",
            () -> admin.examineProducerConnectionInfo(s.name + "-producer", s.name));
        s.call("config", () -> admin.examineSubscriptionGroupConfig(s.leader, s.name));
        s.call("timeSpan", () -> admin.queryConsumeTimeSpan(s.name, s.name));
        s.call("groupsOfTopic", () -> admin.queryTopicConsumeByWho(s.name));
        s.call("subscription", () -> admin.querySubscription(s.name, s.name));
        s.call("track",
            () -> admin.messageTrackDetail(admin.viewMessage(s.name, sent.getOffsetMsgId())));
        s.call("noConsumers", () -> admin.examineConsumerConnectionInfo("absent", s.leader));
        s.call("noProducers", () -> admin.examineProducerConnectionInfo("absent", s.name));
        s.run("delete", () -> admin.deleteSubscriptionGroup(s.leader, "absent", true));
    }

    private static void topic(Scenario s) throws Exception {
        DefaultMQAdminExt admin = s.admin;
        for (String type : List.of("FIFO", "PRIORITY", "LITE", "WRONG")) {
            TopicConfig config = new TopicConfig(s.name + type, 2, 3, 6);
            config.setAttributes(Map.of("+message.type", type));
            s.run("create" + type, () -> admin.createAndUpdateTopicConfig(s.leader, config));
        }
        String topic = s.name + "FIFO";
        Scenario.await("a route", () -> admin.examineTopicRouteInfo(topic) != null);
        s.call("config", () -> admin.examineTopicConfig(s.leader, topic));
        s.call("route", () -> admin.examineTopicRouteInfo(topic));
        s.call("stats", () -> admin.examineTopicStats(topic));
        s.call("absentConfig", () -> admin.examineTopicConfig(s.leader, "absent"));
        s.run("createSystem",
            () -> admin.createAndUpdateTopicConfig(s.leader, new TopicConfig("TBW102")));
        s.run("createInvalid",
            () -> admin.createAndUpdateTopicConfig(s.leader, new TopicConfig("a b")));
        s.run("delete", () -> admin.deleteTopicInBroker(Set.of(s.leader), topic));
        s.call("deletedConfig", () -> admin.examineTopicConfig(s.leader, topic));
    }

    private static void set(Scenario s, String key, String value) {
        Properties change = new Properties();
        change.setProperty(key, value);
        s.run("set" + value, () -> s.admin.updateBrokerConfig(s.leader, change));
        s.call("get" + value, () -> s.admin.getBrokerConfig(s.leader).get(key));
    }

    private static void filterSupportRetry(Scenario s) throws Exception {
        s.topic(s.name);
        MessageQueue retries = s.topic("%RETRY%" + s.name);
        set(s, "filterSupportRetry", "true");
        CompletableFuture<String> received = new CompletableFuture<>();
        DefaultMQPushConsumer consumer = s.configure(s.consumer());
        consumer.setConsumeMessageBatchMaxSize(2);
        consumer.subscribe(s.name, MessageSelector.bySql("lane = 'gray'"));
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            received.complete(
                messages.stream().map(Message::getKeys).collect(Collectors.joining()));
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        s.responses.ignoreConsumers();
        consumer.suspend();
        consumer.start();
        s.onClose(consumer::shutdown);
        // The start subscribes to all retries.
        consumer.subscribe(retries.getTopic(), MessageSelector.bySql("lane = 'base'"));
        Scenario.await("the subscription", () -> s.admin.examineConsumerConnectionInfo(s.name)
            .getSubscriptionTable().get(retries.getTopic()).getSubString().contains("base"));
        OffsetSuite.sendLanes(s, retries);
        consumer.resume();
        s.see("received", received.get(60, TimeUnit.SECONDS));
    }

    private static void drain(Scenario s) throws Exception {
        MessageQueue queue = s.topic(s.name);
        DefaultMQProducer producer = s.producer();
        producer.send(Scenario.message(s.name, "one"), queue);
        int stored = 1;
        for (int permission : new int[] {4, 2, 6}) {
            set(s, "brokerPermission", String.valueOf(permission));
            Scenario.await("permission " + permission + " in the route", () -> permission
                == s.admin.examineTopicRouteInfo(s.name).getQueueDatas().get(0).getPerm());
            s.call("pull" + permission, () -> s.reader().pull(queue, "*", 0, 1).getPullStatus());
            s.call("send" + permission,
                () -> producer.send(Scenario.message(s.name, "two"), queue).getSendStatus());
            s.awaitOffset(queue, ++stored);
        }
    }
}

import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.common.TopicConfig;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageQueue;

/** Sends that create a topic, or that a broker rejects. */
final class SendSuite implements Differential.Suite {
    @Override
    public void register(Differential all) {
        all.add(Differential.Stage.PARALLEL, "rejected", SendSuite::rejected);
        all.add(Differential.Stage.PARALLEL, "autoCreated", s -> {
            DefaultMQProducer producer = s.producer();
            producer.send(Scenario.message(s.name, "one"));
            Scenario.await("a route", () -> s.admin.examineTopicRouteInfo(s.name) != null);
            s.call("route", () -> s.admin.examineTopicRouteInfo(s.name));
        });
    }

    private static void rejected(Scenario s) throws Exception {
        MessageQueue queue = s.topic(s.name);
        DefaultMQProducer producer = s.producer();
        producer.setMaxMessageSize(Integer.MAX_VALUE);
        producer.setCompressMsgBodyOverHowmuch(Integer.MAX_VALUE);
        s.call("largeBody", () -> producer.send(new Message(s.name, new byte[5 << 20]), queue));
        Message properties = Scenario.message(s.name, "one");
        properties.putUserProperty("large", "x".repeat(40_000));
        s.call("largeProperties", () -> producer.send(properties, queue));
        MessageQueue absent = Scenario.queue(s.name, 5);
        s.call("badQueue", () -> producer.send(Scenario.message(s.name, "one"), absent));
        Message far = Scenario.message(s.name, "one");
        PathSuite.timer(far, "TIMER_DELAY_SEC", 1_000_000_000);
        s.call("farTimer", () -> producer.send(far, queue));
        Message malformed = Scenario.message(s.name, "one");
        malformed.getProperties().put("TIMER_DELAY_SEC", "soon");
        s.call("badTimer", () -> producer.send(malformed, queue));
        s.admin.createAndUpdateTopicConfig(s.leader, new TopicConfig(s.name, 1, 1, 4));
        s.call("readOnlyTopic", () -> producer.send(Scenario.message(s.name, "one"), queue));
        s.admin.createAndUpdateTopicConfig(s.leader, new TopicConfig(s.name, 1, 1, 2));
        s.call("writeOnlyTopic", () -> s.reader().pull(queue, "*", 9, 1));
    }
}

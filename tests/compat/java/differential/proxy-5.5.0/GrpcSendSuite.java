import apache.rocketmq.v2.Message;
import apache.rocketmq.v2.MessageType;
import apache.rocketmq.v2.SystemProperties;
import com.google.protobuf.ByteString;
import com.google.protobuf.util.Durations;
import com.google.protobuf.util.Timestamps;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.function.Consumer;
import org.apache.rocketmq.common.TopicConfig;

/** The validation of gRPC sends: each limit, and the last value that it allows. */
final class GrpcSendSuite implements Differential.Suite {
    private static final int BODY_MAX = 4 << 20;
    private static final long HOUR = 3_600_000;

    @Override
    public void register(Differential all) {
        all.add(Differential.Stage.PARALLEL, "badSend", GrpcSendSuite::fields);
        all.add(Differential.Stage.PARALLEL, "badTopic", GrpcSendSuite::topics);
        all.add(Differential.Stage.PARALLEL, "types", GrpcSendSuite::types);
    }

    static Consumer<SystemProperties.Builder> fifo(String group) {
        return system -> system.setMessageType(MessageType.FIFO).setMessageGroup(group);
    }

    static Consumer<SystemProperties.Builder> delay(long millis) {
        return system -> system.setMessageType(MessageType.DELAY)
            .setDeliveryTimestamp(Timestamps.fromMillis(System.currentTimeMillis() + millis));
    }

    static Consumer<SystemProperties.Builder> transaction(long recoveryMillis) {
        // RocketMQ counts the time of a transaction from the producer's timestamp.
        return system -> system.setMessageType(MessageType.TRANSACTION)
            .setBornTimestamp(Timestamps.fromMillis(System.currentTimeMillis()))
            .setOrphanedTransactionRecoveryDuration(Durations.fromMillis(recoveryMillis));
    }

    static Consumer<SystemProperties.Builder> priority(int priority) {
        return system -> system.setMessageType(MessageType.PRIORITY).setPriority(priority);
    }

    private static void status(Rpc rpc, String label, Message.Builder... messages)
        throws Exception {
        rpc.call(label + ".status", () -> rpc.send(messages).getStatus());
    }

    private static void fields(Scenario s) throws Exception {
        Rpc rpc = new Rpc(s, "a");
        Map<String, Message.Builder> normal = new LinkedHashMap<>();
        normal.put("emptyBody", rpc.message("a").clearBody());
        normal.put("largeBody",
            rpc.message("a").setBody(ByteString.copyFrom(new byte[BODY_MAX + 1])));
        for (int count : new int[] {128, 129}) {
            Message.Builder message = rpc.message("a").clearUserProperties();
            for (int nth = 0; nth < count; nth++) {
                message.putUserProperties("p" + nth, "v");
            }
            normal.put("properties" + count, message);
        }
        for (int size : new int[] {16_384, 16_385}) {
            // Tag, key and the property's name add five bytes.
            normal.put("propertyBytes" + size, rpc.message("a").clearUserProperties()
                .putUserProperties("p", "v".repeat(size - 5)));
        }
        normal.put("systemProperty", rpc.message("a").putUserProperties("TAGS", "v"));
        normal.put("timerProperty", rpc.message("a").putUserProperties("TIMER_DELAY_SEC", "1"));
        normal.put("controlInName", rpc.message("a").putUserProperties("a\u0001b", "v"));
        normal.put("controlInValue", rpc.message("a").putUserProperties("p", "a\u0085b"));
        normal.put("emptyName", rpc.message("a").putUserProperties("", "v"));
        normal.put("emptyValue", rpc.message("a").putUserProperties("p", ""));
        normal.put("emptyTag", rpc.message("a", system -> system.setTag("")));
        normal.put("blankTag", rpc.message("a", system -> system.setTag(" ")));
        normal.put("barInTag", rpc.message("a", system -> system.setTag("a|b")));
        normal.put("controlInTag", rpc.message("a", system -> system.setTag("a\tb")));
        normal.put("emptyKey", rpc.message("a", system -> system.addKeys("")));
        normal.put("blankKey", rpc.message("a", system -> system.addKeys(" ")));
        normal.put("controlInKey", rpc.message("a", system -> system.addKeys("a\u0002b")));
        normal.put("noId", rpc.message("a", system -> system.clearMessageId()));
        normal.put("blankId", rpc.message("a", system -> system.setMessageId(" ")));
        normal.put("noType", rpc.message("a", system -> system.clearMessageType()));
        normal.put("noEncoding", rpc.message("a", system -> system.clearBodyEncoding()));
        normal.put("noSystemProperties", rpc.message("a").clearSystemProperties());
        normal.put("wrongDigest", rpc.message("a",
            system -> system.getBodyDigestBuilder().setTypeValue(2).setChecksum("00")));
        normal.put("liteTopic", rpc.message("a",
            system -> system.setMessageType(MessageType.LITE).setLiteTopic("lite")));
        send(s, rpc, "NORMAL", normal);
        send(s, rpc, "FIFO", Map.of(
            "blankGroup", rpc.message("a", fifo(" ")),
            "emptyGroup", rpc.message("a", fifo("")),
            "controlInGroup", rpc.message("a", fifo("a\nb")),
            "group63", rpc.message("a", fifo("g".repeat(63))),
            "group64", rpc.message("a", fifo("g".repeat(64)))));
        send(s, rpc, "DELAY", Map.of(
            "pastDelivery", rpc.message("a", delay(-HOUR)),
            "delay23h", rpc.message("a", delay(23 * HOUR)),
            "delay25h", rpc.message("a", delay(25 * HOUR)),
            "delay1000d", rpc.message("a", delay(24_000 * HOUR)),
            "noDeliveryTime", rpc.message("a", system -> system.setMessageTypeValue(3))));
        send(s, rpc, "TRANSACTION", Map.of(
            "recovery1h", rpc.message("a", transaction(HOUR)),
            "recovery2h", rpc.message("a", transaction(2 * HOUR)),
            "delayedTransaction", rpc.message("a", delay(HOUR).andThen(transaction(HOUR)))));
        send(s, rpc, "PRIORITY", Map.of(
            "negativePriority", rpc.message("a", priority(-1)),
            "largePriority", rpc.message("a", priority(1000))));
    }

    private static void send(Scenario s, Rpc rpc, String type, Map<String, Message.Builder> sends)
        throws Exception {
        String topic = s.name + "-" + type;
        Rpc.topic(s, topic, type, 1);
        for (Map.Entry<String, Message.Builder> one : sends.entrySet()) {
            status(rpc, one.getKey(), one.getValue().setTopic(Rpc.resource(topic)));
        }
    }

    private static void topics(Scenario s) throws Exception {
        Rpc rpc = new Rpc(s, "a");
        Rpc.topic(s, s.name, "NORMAL", 1);
        s.topic(new TopicConfig("badTopic-readOnly", 1, 1, 4));
        status(rpc, "noMessage");
        Map<String, String> topics = Map.of("empty", "", "malformed", Rpc.BAD_NAME,
            "long", "t".repeat(128), "system", "SCHEDULE_TOPIC_XXXX",
            "unknownTopic", "badTopic-absent", "readOnly", "badTopic-readOnly");
        for (Map.Entry<String, String> topic : topics.entrySet()) {
            status(rpc, topic.getKey(), rpc.message("a").setTopic(Rpc.resource(topic.getValue())));
        }
        status(rpc, "twoTopics", rpc.message("a"), rpc.message("b").setTopic(Rpc.resource("b")));
        status(rpc, "oneOfTwoInvalid", rpc.message("a"), rpc.message("b").clearBody());
        s.see("stored", s.admin.maxOffset(Scenario.queue(s.name, 0)));
    }

    /** Each type of message in each type of topic. */
    private static void types(Scenario s) throws Exception {
        Rpc rpc = new Rpc(s, "a");
        Map<String, Consumer<SystemProperties.Builder>> messages = Map.of(
            "normal", system -> { }, "fifo", fifo("g"), "delay", delay(HOUR),
            "transaction", transaction(HOUR), "priority", priority(1));
        String[] types = {"NORMAL", "FIFO", "DELAY", "TRANSACTION", "PRIORITY", "MIXED", null};
        for (String type : types) {
            String label = type == null ? "untyped" : type;
            Rpc.topic(s, s.name + "-" + label, type, 1);
            messages.forEach((kind, edit) -> s.see(label + "." + kind, rpc.send(
                rpc.message(label + kind, edit).setTopic(Rpc.resource(s.name + "-" + label)))
                .getStatus().getCode()));
        }
    }
}

import com.aliyun.openservices.ons.api.Action;
import com.aliyun.openservices.ons.api.Consumer;
import com.aliyun.openservices.ons.api.Message;
import com.aliyun.openservices.ons.api.ONSFactory;
import com.aliyun.openservices.ons.api.Producer;
import com.aliyun.openservices.ons.api.PropertyKeyConst;
import java.nio.charset.StandardCharsets;
import java.util.Properties;

/** Sends a message with ons-client for each delay in {@code --bodies}, and consumes them. */
public final class Ons {
    private Ons() { }

    public static void main(String[] args) throws Exception {
        Wire wire = new Wire(args);
        String topic = wire.text("topic");
        Properties settings = new Properties();
        // With an address, fixed keys and no traces, the client contacts no cloud service.
        settings.setProperty(PropertyKeyConst.NAMESRV_ADDR, wire.text("namesrv"));
        settings.setProperty(PropertyKeyConst.AccessKey, "unchecked");
        settings.setProperty(PropertyKeyConst.SecretKey, "unchecked");
        settings.setProperty(PropertyKeyConst.MsgTraceSwitch, "false");
        settings.setProperty(PropertyKeyConst.GROUP_ID, "GID_" + topic);
        Consumer consumer = ONSFactory.createConsumer(settings);
        consumer.subscribe(topic, "*", (message, context) -> {
            Wire.say("got", "body", new String(message.getBody(), StandardCharsets.UTF_8),
                "at", System.currentTimeMillis(), "due", message.getStartDeliverTime());
            return Action.CommitMessage;
        });
        consumer.start();
        Producer producer = ONSFactory.createProducer(settings);
        producer.start();
        for (String delay : wire.text("bodies").split(",")) {
            Message message = new Message(topic, "Tag", delay.getBytes(StandardCharsets.UTF_8));
            message.setStartDeliverTime(System.currentTimeMillis() + Long.parseLong(delay));
            producer.send(message);
        }
        Wire.untilInputEnds().await();
        System.exit(0);
    }
}

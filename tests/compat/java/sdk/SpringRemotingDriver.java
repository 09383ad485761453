import java.util.Collections;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.spring.annotation.ConsumeMode;
import org.apache.rocketmq.spring.annotation.RocketMQMessageListener;
import org.apache.rocketmq.spring.annotation.RocketMQTransactionListener;
import org.apache.rocketmq.spring.autoconfigure.RocketMQAutoConfiguration;
import org.apache.rocketmq.spring.core.RocketMQListener;
import org.apache.rocketmq.spring.core.RocketMQLocalTransactionListener;
import org.apache.rocketmq.spring.core.RocketMQLocalTransactionState;
import org.apache.rocketmq.spring.core.RocketMQPushConsumerLifecycleListener;
import org.apache.rocketmq.spring.core.RocketMQTemplate;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.boot.Banner;
import org.springframework.boot.autoconfigure.ImportAutoConfiguration;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.messaging.Message;
import org.springframework.messaging.support.MessageBuilder;

/** Drives the Spring Boot starter for remoting. Each client is an application of its own. */
public final class SpringRemotingDriver {
    private static final Map<String, ConfigurableApplicationContext> APPLICATIONS =
        new ConcurrentHashMap<>();

    @ImportAutoConfiguration(RocketMQAutoConfiguration.class)
    public static class Application {
    }

    public static class Listener
        implements RocketMQListener<MessageExt>, RocketMQPushConsumerLifecycleListener {
        @Autowired
        private Commands.Command command;

        @Override
        public void prepareStart(DefaultMQPushConsumer consumer) {
            RemotingDriver.configure(consumer, command);
        }

        @Override
        public void onMessage(MessageExt message) {
            if (!RemotingDriver.consume(command.text("client"), message)) {
                throw new IllegalStateException("as the message requests");
            }
        }
    }

    @RocketMQMessageListener(topic = "${topic}", consumerGroup = "${group}", tlsEnable = "${tls}")
    public static class Concurrent extends Listener {
    }

    @RocketMQMessageListener(topic = "${topic}", consumerGroup = "${group}", tlsEnable = "${tls}",
        consumeMode = ConsumeMode.ORDERLY)
    public static class Orderly extends Listener {
    }

    @RocketMQMessageListener(topic = "${topic}", consumerGroup = "${group}", tlsEnable = "${tls}",
        enableMsgTrace = true)
    public static class Traced extends Listener {
    }

    @RocketMQTransactionListener
    public static class Outcomes implements RocketMQLocalTransactionListener {
        @Autowired
        private Commands.Command command;

        @Override
        public RocketMQLocalTransactionState executeLocalTransaction(Message message, Object end) {
            return state(end);
        }

        @Override
        public RocketMQLocalTransactionState checkLocalTransaction(Message message) {
            byte[] body = (byte[]) message.getPayload();
            Commands.print("check", Commands.record(command.text("client"), body, Map.of()));
            return state(message.getHeaders().get("check"));
        }

        private static RocketMQLocalTransactionState state(Object end) {
            return Map.of("commit", RocketMQLocalTransactionState.COMMIT,
                "rollback", RocketMQLocalTransactionState.ROLLBACK)
                .getOrDefault(end, RocketMQLocalTransactionState.UNKNOWN);
        }
    }

    private SpringRemotingDriver() {
    }

    public static void main(String[] args) throws Exception {
        System.setProperty("rocketmq.client.rebalance.waitInterval", "1000");
        Commands.serve(SpringRemotingDriver::run);
    }

    private static void run(Commands.Command command, Map<String, Object> response) {
        ConfigurableApplicationContext application = APPLICATIONS.get(command.text("client"));
        switch (command.verb) {
            case "producer":
                start(command, "producer", Outcomes.class);
                break;
            case "push":
                start(command, "consumer", command.has("orderly") ? Orderly.class
                    : command.has("trace") ? Traced.class : Concurrent.class);
                break;
            case "send":
                RocketMQTemplate template = application.getBean(RocketMQTemplate.class);
                response.put("id", send(template, command).getMsgId());
                break;
            case "close":
                application.close();
                break;
            default:
                throw new IllegalArgumentException("unknown command " + command.verb);
        }
    }

    /** One at a time, because Spring Boot initializes its logging globally. */
    private static synchronized void start(Commands.Command command, String kind, Class<?> bean) {
        String prefix = "rocketmq." + kind + ".";
        Map<String, Object> properties = new HashMap<>();
        properties.put("logging.level.root", "WARN");
        properties.put("rocketmq.name-server", System.getProperty("rocketmq.namesrv.addr"));
        properties.put("topic", command.text("topic"));
        properties.put("tls", command.has("tls"));
        if (command.has("group")) {
            properties.put("group", command.text("group"));
        } else {
            properties.put(prefix + "group", command.text("client"));
            properties.put(prefix + "tls-enable", command.has("tls"));
            properties.put(prefix + "enable-msg-trace", command.has("trace"));
            properties.put(prefix + "send-message-timeout", command.number("timeout") * 1000);
        }
        if (command.has("user")) {
            properties.put(prefix + "access-key", command.text("user"));
            properties.put(prefix + "secret-key", command.text("password"));
        }
        BeanPostProcessor configurer = new BeanPostProcessor() {
            @Override
            public Object postProcessBeforeInitialization(Object created, String name) {
                if (created instanceof DefaultMQProducer) {
                    RemotingDriver.configure((DefaultMQProducer) created, command);
                }
                return created;
            }
        };
        SpringApplicationBuilder builder = new SpringApplicationBuilder(Application.class, bean);
        builder.initializers(context -> {
            context.getBeanFactory().registerSingleton("command", command);
            context.getBeanFactory().addBeanPostProcessor(configurer);
        });
        builder.bannerMode(Banner.Mode.OFF).properties(properties);
        APPLICATIONS.put(command.text("client"), builder.run());
    }

    private static SendResult send(RocketMQTemplate template, Commands.Command command) {
        String destination = command.text("topic") + ":" + command.text("tag");
        Message<byte[]> message =
            MessageBuilder.withPayload(command.body()).copyHeaders(command.properties()).build();
        if (command.has("transaction")) {
            String end = command.text("transaction");
            return template.sendMessageInTransaction(destination, message, end);
        }
        if (command.has("group")) {
            return template.syncSendOrderly(destination, message, command.text("group"));
        }
        if (command.has("copies")) {
            int copies = (int) command.number("copies");
            return template.syncSend(destination, Collections.nCopies(copies, message));
        }
        return template.syncSend(destination, message);
    }
}

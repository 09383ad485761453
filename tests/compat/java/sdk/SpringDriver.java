import java.time.Duration;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.rocketmq.client.annotation.RocketMQMessageListener;
import org.apache.rocketmq.client.annotation.RocketMQTransactionListener;
import org.apache.rocketmq.client.apis.consumer.ConsumeResult;
import org.apache.rocketmq.client.apis.message.MessageView;
import org.apache.rocketmq.client.apis.producer.SendReceipt;
import org.apache.rocketmq.client.apis.producer.Transaction;
import org.apache.rocketmq.client.apis.producer.TransactionResolution;
import org.apache.rocketmq.client.common.Pair;
import org.apache.rocketmq.client.core.RocketMQClientTemplate;
import org.apache.rocketmq.client.core.RocketMQListener;
import org.apache.rocketmq.client.core.RocketMQTransactionChecker;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.Banner;
import org.springframework.boot.autoconfigure.ImportAutoConfiguration;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.messaging.Message;
import org.springframework.messaging.support.MessageBuilder;

/** Drives the Spring Boot starter for gRPC. Each client is an application of its own. */
public final class SpringDriver {
    private static final Map<String, ConfigurableApplicationContext> APPLICATIONS =
        new ConcurrentHashMap<>();

    /** Only the starter's configuration: examining all of Spring Boot's takes a second. */
    @ImportAutoConfiguration(
        org.apache.rocketmq.client.autoconfigure.RocketMQAutoConfiguration.class)
    public static class Application {
    }

    @RocketMQMessageListener(consumerGroup = "${group}", filterExpressionType = "tag",
        requestTimeout = 10)
    public static class Listener implements RocketMQListener {
        @Value("${client}")
        private String client;

        @Override
        public ConsumeResult consume(MessageView message) {
            return Views.consume(client, message);
        }
    }

    @RocketMQTransactionListener
    public static class Checker implements RocketMQTransactionChecker {
        @Value("${client}")
        private String client;

        @Override
        public TransactionResolution check(MessageView message) {
            return Views.check(client, message);
        }
    }

    private SpringDriver() {
    }

    public static void main(String[] args) throws Exception {
        Commands.serve(SpringDriver::run);
    }

    private static void run(Commands.Command command, Map<String, Object> response)
        throws Exception {
        String name = command.text("client");
        switch (command.verb) {
            case "producer":
                start(command, "producer", Application.class, Checker.class);
                template(name).getProducer();
                break;
            case "push":
                start(command, "push-consumer", Application.class, Listener.class);
                break;
            case "simple":
                start(command, "simple-consumer", Application.class);
                template(name).getSimpleConsumer();
                break;
            case "send":
                response.put("id", send(template(name), command).getMessageId());
                break;
            case "receive":
                template(name).receive((int) command.number("max"), invisible(command))
                    .forEach(message -> Views.received(name, message));
                break;
            case "ack":
                template(name).ack(Views.delivery(command));
                break;
            case "change":
                template(name).getSimpleConsumer()
                    .changeInvisibleDuration(Views.delivery(command), invisible(command));
                break;
            case "close":
                APPLICATIONS.get(name).close();
                break;
            default:
                throw new IllegalArgumentException("unknown command " + command.verb);
        }
    }

    /** One at a time, because Spring Boot initializes its logging globally. */
    private static synchronized void start(Commands.Command command, String kind,
        Class<?>... beans) {
        String prefix = "rocketmq." + kind + ".";
        Map<String, Object> properties = new HashMap<>();
        properties.put("logging.level.root", "WARN");
        properties.put("client", command.text("client"));
        properties.put(prefix + "endpoints", command.text("endpoint"));
        properties.put(prefix + "topic", command.text("topic"));
        properties.put(prefix + "request-timeout", command.text("timeout"));
        if (command.has("group")) {
            properties.put("group", command.text("group"));
            properties.put(prefix + "consumer-group", command.text("group"));
            properties.put(prefix + "await-duration", command.text("wait"));
            properties.put(prefix + "tag", command.text(command.has("sql") ? "sql" : "tags"));
            properties.put(prefix + "filter-expression-type", command.has("sql") ? "sql92" : "tag");
        }
        if (command.has("user")) {
            properties.put(prefix + "access-key", command.text("user"));
            properties.put(prefix + "secret-key", command.text("password"));
        }
        if (command.has("plaintext")) {
            properties.put(prefix + "ssl-enabled", false);
        }
        APPLICATIONS.put(command.text("client"), new SpringApplicationBuilder(beans)
            .bannerMode(Banner.Mode.OFF).properties(properties).run());
    }

    private static RocketMQClientTemplate template(String client) {
        return APPLICATIONS.get(client).getBean(RocketMQClientTemplate.class);
    }

    private static Duration invisible(Commands.Command command) {
        return Duration.ofSeconds(command.number("invisible"));
    }

    private static SendReceipt send(RocketMQClientTemplate template, Commands.Command command)
        throws Exception {
        String destination = command.text("topic") + ":" + command.text("tag");
        Message<byte[]> message = MessageBuilder.withPayload(command.body())
            .copyHeaders(command.properties())
            .setHeader("rocketmq_KEYS", command.text("keys")).build();
        if (command.has("group")) {
            return template.syncSendFifoMessage(destination, message, command.text("group"));
        }
        if (command.has("due")) {
            Duration delay = Duration.ofMillis(command.number("due") - System.currentTimeMillis());
            return template.syncSendDelayMessage(destination, message, delay);
        }
        if (command.has("transaction")) {
            Pair<SendReceipt, Transaction> sent =
                template.sendTransactionMessage(destination, message);
            Views.end(sent.getTransaction(), command);
            return sent.getSendReceipt();
        }
        return template.syncSendNormalMessage(destination, message);
    }
}

import java.io.Closeable;
import java.time.Duration;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.rocketmq.client.apis.ClientConfiguration;
import org.apache.rocketmq.client.apis.ClientConfigurationBuilder;
import org.apache.rocketmq.client.apis.ClientServiceProvider;
import org.apache.rocketmq.client.apis.StaticSessionCredentialsProvider;
import org.apache.rocketmq.client.apis.consumer.ConsumeResult;
import org.apache.rocketmq.client.apis.consumer.FilterExpression;
import org.apache.rocketmq.client.apis.consumer.FilterExpressionType;
import org.apache.rocketmq.client.apis.consumer.SimpleConsumer;
import org.apache.rocketmq.client.apis.message.MessageBuilder;
import org.apache.rocketmq.client.apis.producer.Producer;
import org.apache.rocketmq.client.apis.producer.SendReceipt;
import org.apache.rocketmq.client.apis.producer.Transaction;

/** Drives rocketmq-client-java. Methods that early versions lack are called by reflection. */
public final class SdkDriver {
    private static final int DEFAULT_THREADS = 20;
    private static final ClientServiceProvider SDK = ClientServiceProvider.loadService();
    private static final Map<String, Closeable> CLIENTS = new ConcurrentHashMap<>();

    private SdkDriver() {
    }

    public static void main(String[] args) throws Exception {
        Commands.serve(SdkDriver::run);
    }

    static void run(Commands.Command command, Map<String, Object> response) throws Exception {
        String name = command.text("client");
        Closeable client = CLIENTS.get(name);
        switch (command.verb) {
            case "producer":
                CLIENTS.put(name, SDK.newProducerBuilder()
                    .setClientConfiguration(configuration(command))
                    .setTopics(command.text("topic"))
                    .setTransactionChecker(message -> Views.check(name, message)).build());
                break;
            case "push":
                CLIENTS.put(name, SDK.newPushConsumerBuilder()
                    .setClientConfiguration(configuration(command))
                    .setConsumerGroup(command.text("group"))
                    .setSubscriptionExpressions(subscription(command))
                    .setConsumptionThreadCount(
                        command.has("threads") ? (int) command.number("threads") : DEFAULT_THREADS)
                    .setMessageListener(message -> {
                        ConsumeResult result = Views.consume(name, message);
                        Commands.dawdle(command, message.getProperties());
                        return result;
                    }).build());
                break;
            case "simple":
                CLIENTS.put(name, SDK.newSimpleConsumerBuilder()
                    .setClientConfiguration(configuration(command))
                    .setConsumerGroup(command.text("group"))
                    .setSubscriptionExpressions(subscription(command))
                    .setAwaitDuration(Duration.ofSeconds(command.number("wait"))).build());
                break;
            case "send":
                send((Producer) client, command, response);
                break;
            case "recall":
                Producer.class.getMethod("recallMessage", String.class, String.class)
                    .invoke(client, command.text("topic"), command.text("handle"));
                break;
            case "receive":
                ((SimpleConsumer) client).receive((int) command.number("max"), invisible(command))
                    .forEach(message -> Views.received(name, message));
                break;
            case "ack":
                ((SimpleConsumer) client).ack(Views.delivery(command));
                break;
            case "change":
                ((SimpleConsumer) client)
                    .changeInvisibleDuration(Views.delivery(command), invisible(command));
                break;
            case "close":
                client.close();
                break;
            default:
                throw new IllegalArgumentException("unknown command " + command.verb);
        }
    }

    static ClientConfiguration configuration(Commands.Command command) throws Exception {
        ClientConfigurationBuilder builder = ClientConfiguration.newBuilder()
            .setEndpoints(command.text("endpoint"))
            .setRequestTimeout(Duration.ofSeconds(command.number("timeout")));
        if (command.has("user")) {
            builder.setCredentialProvider(new StaticSessionCredentialsProvider(
                command.text("user"), command.text("password")));
        }
        if (command.has("plaintext")) {
            builder.getClass().getMethod("enableSsl", boolean.class).invoke(builder, false);
        }
        return builder.build();
    }

    private static Map<String, FilterExpression> subscription(Commands.Command command) {
        return Map.of(command.text("topic"), command.has("sql")
            ? new FilterExpression(command.text("sql"), FilterExpressionType.SQL92)
            : new FilterExpression(command.text("tags"), FilterExpressionType.TAG));
    }

    static Duration invisible(Commands.Command command) {
        return Duration.ofSeconds(command.number("invisible"));
    }

    private static void send(Producer producer, Commands.Command command,
        Map<String, Object> response) throws Exception {
        MessageBuilder message = SDK.newMessageBuilder().setTopic(command.text("topic"))
            .setBody(command.body()).setTag(command.text("tag"))
            .setKeys(command.text("keys").split(" "));
        command.properties().forEach(message::addProperty);
        if (command.has("group")) {
            message.setMessageGroup(command.text("group"));
        }
        if (command.has("due")) {
            message.setDeliveryTimestamp(command.number("due"));
        }
        if (command.has("priority")) {
            MessageBuilder.class.getMethod("setPriority", int.class)
                .invoke(message, (int) command.number("priority"));
        }
        if (command.has("lite")) {
            MessageBuilder.class.getMethod("setLiteTopic", String.class)
                .invoke(message, command.text("lite"));
        }
        SendReceipt receipt;
        if (command.has("transaction")) {
            Transaction transaction = producer.beginTransaction();
            receipt = producer.send(message.build(), transaction);
            Views.end(transaction, command);
        } else {
            receipt = producer.send(message.build());
        }
        response.put("id", receipt.getMessageId());
        if (command.has("recallable")) {
            response.put("handle", SendReceipt.class.getMethod("getRecallHandle").invoke(receipt));
        }
    }
}

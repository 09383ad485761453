package shop;

import static java.nio.charset.StandardCharsets.UTF_8;

import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.spring.annotation.RocketMQMessageListener;
import org.apache.rocketmq.spring.core.RocketMQListener;
import org.apache.rocketmq.spring.core.RocketMQTemplate;
import org.springframework.boot.CommandLineRunner;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;
import org.springframework.stereotype.Component;

/** Sends a message at startup, and consumes until it is stopped. */
@SpringBootApplication
public class Orders {
    public static void main(String[] args) {
        SpringApplication.run(Orders.class, args);
    }

    @Bean
    CommandLineRunner send(RocketMQTemplate template) {
        return args -> {
            String id = template.syncSend("orders", "hello from Spring Boot").getMsgId();
            System.out.println("sent " + id);
        };
    }

    /** A message is retried if the listener throws. */
    @Component
    @RocketMQMessageListener(topic = "orders", consumerGroup = "billing-spring-boot")
    static class Billing implements RocketMQListener<MessageExt> {
        @Override
        public void onMessage(MessageExt message) {
            String body = new String(message.getBody(), UTF_8);
            System.out.println("received " + message.getMsgId() + " " + body);
        }
    }
}

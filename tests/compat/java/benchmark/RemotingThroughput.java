import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.Callable;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Consumer;
import java.util.stream.LongStream;
import java.util.stream.Stream;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.exception.MQClientException;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.SendCallback;
import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.client.producer.SendStatus;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;

/**
 * Loads a cluster through the remoting client. Each input line is one phase, {@code NAMESRV WORK
 * NUMBER…}, and gets one record. One JVM drives all clusters, so it is as warm for each.
 */
public final class RemotingThroughput {
    private static final int BATCH = 32;
    private static final long PATIENCE_SECONDS = 60;
    private static final long SECOND = TimeUnit.SECONDS.toNanos(1);
    private static final byte[] BODY = new byte[1024];
    private static final ExecutorService THREADS = Executors.newCachedThreadPool();
    /** Makes the names of instances and consumer groups unique. */
    private static int clients;

    private final String namesrv;
    private final DefaultMQProducer producer;
    private final AtomicInteger failures = new AtomicInteger();
    private final BlockingQueue<Long> delays = new LinkedBlockingQueue<>();

    private RemotingThroughput(String namesrv) throws MQClientException {
        this.namesrv = namesrv;
        producer = producer();
        producer.start();
        consume("steady", body -> delays.add(System.nanoTime() - ByteBuffer.wrap(body).getLong()));
    }

    private DefaultMQProducer producer() {
        DefaultMQProducer created = new DefaultMQProducer("benchmark");
        created.setNamesrvAddr(namesrv);
        created.setInstanceName("producer" + clients++);
        return created;
    }

    private DefaultMQPushConsumer consume(String topic, Consumer<byte[]> take)
        throws MQClientException {
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer(topic + clients++);
        consumer.setNamesrvAddr(namesrv);
        consumer.setInstanceName(consumer.getConsumerGroup());
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.subscribe(topic, "*");
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            messages.forEach(message -> take.accept(message.getBody()));
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        consumer.start();
        return consumer;
    }

    private boolean succeeds(Callable<SendResult> send) {
        try {
            if (send.call().getSendStatus() == SendStatus.SEND_OK) {
                return true;
            }
        } catch (Exception failure) {
            if (failures.get() == 0) {
                failure.printStackTrace();
            }
        }
        failures.incrementAndGet();
        return false;
    }

    private void send(int threads, int topics, long millis) throws Exception {
        AtomicInteger turn = new AtomicInteger();
        long start = System.nanoTime();
        Callable<LongStream> sender = () -> {
            LongStream.Builder times = LongStream.builder();
            for (long at = start; at - start < millis * 1_000_000; at = System.nanoTime()) {
                Message message = new Message("send" + turn.getAndIncrement() % topics, BODY);
                if (succeeds(() -> producer.send(message))) {
                    times.add(System.nanoTime() - at);
                }
            }
            return times.build();
        };
        List<Future<LongStream>> ended = THREADS.invokeAll(Collections.nCopies(threads, sender));
        long nanos = System.nanoTime() - start;
        Stream.Builder<LongStream> times = Stream.builder();
        for (Future<LongStream> one : ended) {
            times.add(one.get());
        }
        report(nanos, times.build().flatMapToLong(one -> one));
    }

    private void fill(int count) throws InterruptedException {
        AtomicInteger left = new AtomicInteger(count);
        long start = System.nanoTime();
        THREADS.invokeAll(Collections.nCopies(8, () -> {
            while (left.getAndAdd(-BATCH) > 0) {
                List<Message> batch =
                    Stream.generate(() -> new Message("backlog", BODY)).limit(BATCH).toList();
                if (!succeeds(() -> producer.send(batch))) {
                    left.addAndGet(BATCH);
                }
            }
            return null;
        }));
        report(System.nanoTime() - start, count, 0, 0);
    }

    /** The time counts from the first message, so it excludes the assignment of the queues. */
    private void drain(int count) throws Exception {
        AtomicLong start = new AtomicLong();
        CountDownLatch left = new CountDownLatch(count);
        DefaultMQPushConsumer consumer = consume("backlog", body -> {
            if (start.get() == 0) {
                start.compareAndSet(0, System.nanoTime());
            }
            left.countDown();
        });
        if (!left.await(PATIENCE_SECONDS, TimeUnit.SECONDS)) {
            throw new IllegalStateException(left.getCount() + " messages have not arrived");
        }
        long nanos = System.nanoTime() - start.get();
        consumer.shutdown();
        report(nanos, count, 0, 0);
    }

    /** A delay counts from the scheduled time of the send, so a stalled sender cannot hide it. */
    private void latency(int rate, long millis) throws Exception {
        long count = rate * millis / 1000;
        SendCallback callback = new SendCallback() {
            @Override
            public void onSuccess(SendResult result) {
            }

            @Override
            public void onException(Throwable failure) {
                failures.incrementAndGet();
                delays.add(-1L);
            }
        };
        delays.clear();
        long start = System.nanoTime();
        for (long nth = 0; nth < count; nth++) {
            long due = start + nth * SECOND / rate;
            while (System.nanoTime() < due) {
                LockSupport.parkNanos(due - System.nanoTime());
            }
            byte[] body = ByteBuffer.wrap(BODY.clone()).putLong(due).array();
            producer.send(new Message("steady", body), callback, PATIENCE_SECONDS * 1000);
        }
        LongStream.Builder times = LongStream.builder();
        for (long nth = 0; nth < count; nth++) {
            Long delay = delays.poll(PATIENCE_SECONDS, TimeUnit.SECONDS);
            if (delay == null) {
                throw new IllegalStateException(count - nth + " messages have not arrived");
            }
            times.add(delay);
        }
        report(System.nanoTime() - start, times.build().filter(delay -> delay >= 0));
    }

    /** With the default route interval of 30 s, the result would show only that interval. */
    private void kill(long pid, int routeMillis) throws Exception {
        DefaultMQProducer eager = producer();
        eager.setPollNameServerInterval(routeMillis);
        eager.start();
        sendUntilAcknowledged(eager);
        ProcessHandle leader = ProcessHandle.of(pid).orElseThrow();
        long start = System.nanoTime();
        if (!leader.destroyForcibly()) {
            throw new IllegalStateException("process " + pid + " could not be killed");
        }
        sendUntilAcknowledged(eager);
        long nanos = System.nanoTime() - start;
        eager.shutdown();
        // Sends are expected to fail while there is no leader.
        failures.set(0);
        report(nanos, 1, 0, 0);
    }

    private void sendUntilAcknowledged(DefaultMQProducer sender) throws InterruptedException {
        while (!succeeds(() -> sender.send(new Message("send0", BODY)))) {
            Thread.sleep(10);
        }
    }

    private void report(long nanos, LongStream times) {
        long[] sorted = times.sorted().toArray();
        int count = sorted.length;
        if (count == 0) {
            report(nanos, 0, 0, 0);
        } else {
            report(nanos, count, sorted[count / 2], sorted[(int) (count * 0.99)]);
        }
    }

    private void report(long nanos, long messages, long p50, long p99) {
        Wire.say("phase", "messages", messages, "nanos", nanos, "p50", p50, "p99", p99,
            "failures", failures.getAndSet(0));
    }

    private void run(String work, int[] numbers) throws Exception {
        switch (work) {
            case "send" -> send(numbers[0], numbers[1], numbers[2]);
            case "fill" -> fill(numbers[0]);
            case "drain" -> drain(numbers[0]);
            case "latency" -> latency(numbers[0], numbers[1]);
            case "kill" -> kill(numbers[0], numbers[1]);
            default -> throw new IllegalArgumentException("unknown work " + work);
        }
    }

    public static void main(String[] args) throws Exception {
        Map<String, RemotingThroughput> clusters = new HashMap<>();
        new Random(1).nextBytes(BODY);
        for (String namesrv : new Wire(args).text("nameservers").split(",")) {
            clusters.put(namesrv, new RemotingThroughput(namesrv));
        }
        BufferedReader input =
            new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            String[] words = line.split(" ");
            int[] numbers = Stream.of(words).skip(2).mapToInt(Integer::parseInt).toArray();
            clusters.get(words[0]).run(words[1], numbers);
        }
        System.exit(0);
    }
}

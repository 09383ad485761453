import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.IntStream;
import java.util.stream.LongStream;

import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * Kafka's client for the benchmark: {@code Driver SERVERS}. Each line of its standard input is a piece of work, which it answers with a line of JSON.
 * It lives as long as the benchmark, for a JVM that has just started is slow.
 *
 * <pre>
 * prepare                        creates the topics of all other work
 * create COUNT                   creates those of the next line, once
 * topics CALLERS SECONDS
 * send CALLERS BYTES SECONDS
 * batch CALLERS COUNT SECONDS
 * fill COUNT                     stores what the next line reads
 * drain COUNT
 * latency RATE SECONDS GROUPS
 * spread TOPICS EACH             creates and fills the topics of the next two lines
 * replay TOPIC COUNT
 * shared TOPICS RATE SECONDS BACKLOG STRIDE
 * </pre>
 */
public final class Driver {
    private static final String TOPIC = "bench";
    private static final String BACKLOG = "backlog";
    private static final String STEADY = "steady";
    private static final String SHARED = "shared";
    /** As many as topics of the other sides have queues. */
    private static final int PARTITIONS = 8;
    private static final short REPLICAS = 3;
    private static final int BYTES = 1024;
    private static final Duration PATIENCE = Duration.ofSeconds(60);

    private final String servers;
    private final KafkaProducer<byte[], byte[]> producer;
    private final KafkaConsumer<byte[], byte[]> replayer;
    private List<String> topics = List.of();

    private Driver(String servers) {
        this.servers = servers;
        Map<String, Object> settings = Map.of("bootstrap.servers", servers, "acks", "all", "linger.ms", 0);
        producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer());
        // A fetch that waits at the end of one topic would delay the next topic.
        settings = Map.of("bootstrap.servers", servers, "fetch.max.wait.ms", 1);
        replayer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer());
    }

    /** What was done: the times are those of each message or call, if they are of interest. */
    private record Outcome(long messages, long nanos, long[] micros) {
        static final Outcome NOTHING = new Outcome(0, 0, new long[0]);

        String json() {
            return "{\"messages\":" + messages + ",\"seconds\":" + nanos / 1e9 + ",\"micros\":" + Arrays.toString(micros) + "}";
        }
    }

    public static void main(String[] args) throws IOException {
        PrintStream answers = System.out;
        // Loggers print to the standard output.
        System.setOut(System.err);
        Driver driver = new Driver(args[0]);
        BufferedReader lines = new BufferedReader(new InputStreamReader(System.in));
        for (String line = lines.readLine(); line != null; line = lines.readLine()) {
            String[] words = line.split(" ");
            int[] numbers = Arrays.stream(words).skip(1).mapToInt(Integer::parseInt).toArray();
            try {
                answers.println(driver.run(words[0], numbers).json());
            } catch (Exception e) {
                System.err.println(e);
                answers.println("{}");
            }
        }
        driver.producer.close();
    }

    private Outcome run(String what, int[] numbers) throws Exception {
        switch (what) {
            case "prepare":
                return create(List.of(TOPIC, BACKLOG, STEADY));
            case "create":
                if (topics.isEmpty()) {
                    List<String> names = IntStream.range(0, numbers[0]).mapToObj(nth -> TOPIC + nth).toList();
                    create(names);
                    topics = names;
                }
                return Outcome.NOTHING;
            case "topics":
                AtomicInteger turn = new AtomicInteger();
                return repeat(numbers[0], numbers[1], 1,
                    () -> send(topics.get(turn.getAndIncrement() % topics.size()), BYTES).get());
            case "send":
                return repeat(numbers[0], numbers[2], 1, () -> send(TOPIC, numbers[1]).get());
            case "batch":
                return repeat(numbers[0], numbers[2], numbers[1], () -> sendAll(Collections.nCopies(numbers[1], TOPIC)));
            case "fill":
                return sendAll(Collections.nCopies(numbers[0], BACKLOG));
            case "drain":
                return drain(numbers[0]);
            case "latency":
                return latency(numbers[0], numbers[0] * numbers[1], numbers[2]);
            case "spread":
                List<String> shared = sharedTopics(numbers[0]);
                create(shared);
                for (int nth = 0; nth < numbers[1]; nth++) {
                    shared.forEach(topic -> send(topic, BYTES));
                }
                producer.flush();
                return Outcome.NOTHING;
            case "replay":
                return replay(SHARED + numbers[0], numbers[1]);
            case "shared":
                return sharedSends(sharedTopics(numbers[0]), numbers[1], numbers[2], numbers[3], numbers[4]);
            default:
                throw new IllegalArgumentException("there is no work " + what);
        }
    }

    private Future<RecordMetadata> send(String topic, int bytes) {
        return producer.send(new ProducerRecord<>(topic, new byte[bytes]));
    }

    /** Sends a message to each, and waits for the answers at the end. */
    private Outcome sendAll(List<String> topics) throws ExecutionException, InterruptedException {
        List<Future<RecordMetadata>> sent = new ArrayList<>();
        for (String topic : topics) {
            sent.add(send(topic, BYTES));
        }
        for (Future<RecordMetadata> one : sent) {
            one.get();
        }
        return Outcome.NOTHING;
    }

    /** Creates topics once all brokers are there, and waits until each topic has taken a message. */
    private Outcome create(List<String> names) throws ExecutionException, InterruptedException, TimeoutException {
        Map<String, String> settings = Map.of("min.insync.replicas", "2");
        try (Admin admin = Admin.create(Map.of("bootstrap.servers", servers))) {
            long started = System.nanoTime();
            while (admin.describeCluster().nodes().get().size() < REPLICAS) {
                if (System.nanoTime() - started > PATIENCE.toNanos()) {
                    throw new TimeoutException("a broker is missing");
                }
                Thread.sleep(100);
            }
            admin.createTopics(names.stream().map(name -> new NewTopic(name, PARTITIONS, REPLICAS).configs(settings)).toList())
                .all().get();
        }
        return sendAll(names);
    }

    /** Has so many callers do something again and again, each of them one after the other, and notes how long each took. */
    private static Outcome repeat(int callers, int seconds, int messagesEach, Callable<?> call)
        throws ExecutionException, InterruptedException {
        ExecutorService threads = Executors.newFixedThreadPool(callers);
        long started = System.nanoTime();
        Callable<LongStream> caller = () -> {
            LongStream.Builder micros = LongStream.builder();
            long sent = System.nanoTime();
            while (sent - started < TimeUnit.SECONDS.toNanos(seconds)) {
                call.call();
                long answered = System.nanoTime();
                micros.add((answered - sent) / 1000);
                sent = answered;
            }
            return micros.build();
        };
        try {
            List<Future<LongStream>> ended = threads.invokeAll(Collections.nCopies(callers, caller));
            long nanos = System.nanoTime() - started;
            List<long[]> each = new ArrayList<>();
            for (Future<LongStream> one : ended) {
                each.add(one.get().toArray());
            }
            long[] micros = each.stream().flatMapToLong(Arrays::stream).toArray();
            return new Outcome((long) micros.length * messagesEach, nanos, micros);
        } finally {
            threads.shutdown();
        }
    }

    /** A consumer of all partitions that has found out already where each of them begins or ends. */
    private KafkaConsumer<byte[], byte[]> consumer(List<String> names, String from) {
        Map<String, Object> settings = Map.of("bootstrap.servers", servers, "auto.offset.reset", from, "enable.auto.commit", false);
        KafkaConsumer<byte[], byte[]> consumer =
            new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer());
        consumer.assign(partitions(names));
        consumer.assignment().forEach(consumer::position);
        return consumer;
    }

    private static List<TopicPartition> partitions(List<String> names) {
        return names.stream()
            .flatMap(topic -> IntStream.range(0, PARTITIONS).mapToObj(nth -> new TopicPartition(topic, nth))).toList();
    }

    private static List<String> sharedTopics(int count) {
        return IntStream.range(0, count).mapToObj(nth -> SHARED + nth).toList();
    }

    private Outcome drain(int count) throws TimeoutException {
        try (KafkaConsumer<byte[], byte[]> consumer = consumer(List.of(BACKLOG), "earliest")) {
            return read(consumer, count);
        }
    }

    private Outcome replay(String topic, int count) throws TimeoutException {
        replayer.assign(partitions(List.of(topic)));
        replayer.seekToBeginning(replayer.assignment());
        replayer.assignment().forEach(replayer::position);
        return read(replayer, count);
    }

    private static Outcome read(KafkaConsumer<byte[], byte[]> consumer, int count) throws TimeoutException {
        long started = System.nanoTime();
        int seen = 0;
        while (seen < count) {
            int more = consumer.poll(PATIENCE).count();
            if (more == 0) {
                throw new TimeoutException(seen + " of " + count + " came");
            }
            seen += more;
        }
        return new Outcome(seen, System.nanoTime() - started, new long[0]);
    }

    /** Measures sends to topics that have a live consumer. If {@code backlog} is not 0, they are replayed meanwhile. */
    private Outcome sharedSends(List<String> names, int rate, int seconds, int backlog, int stride) throws Exception {
        ExecutorService threads = Executors.newCachedThreadPool();
        AtomicBoolean stopped = new AtomicBoolean();
        try (KafkaConsumer<byte[], byte[]> consumer = consumer(names, "latest")) {
            consumer.poll(Duration.ofSeconds(1));
            Future<?> live = threads.submit(() -> read(consumer, rate * seconds));
            Future<?> replays = threads.submit(() -> {
                for (int nth = 0; backlog > 0 && !stopped.get(); nth += stride) {
                    replay(names.get(nth % names.size()), backlog);
                }
                return null;
            });
            long[] due = schedule(System.nanoTime(), rate, rate * seconds);
            List<CompletableFuture<Long>> sends = new ArrayList<>();
            for (long time : due) {
                sleepUntil(time);
                CompletableFuture<Long> sent = new CompletableFuture<>();
                producer.send(new ProducerRecord<>(names.get(sends.size() % names.size()), new byte[BYTES]), (stored, error) -> {
                    if (error == null) {
                        sent.complete((System.nanoTime() - time) / 1000);
                    } else {
                        sent.completeExceptionally(error);
                    }
                });
                sends.add(sent);
            }
            long[] micros = sends.stream().mapToLong(CompletableFuture::join).toArray();
            long nanos = System.nanoTime() - due[0];
            stopped.set(true);
            replays.get();
            live.get();
            return new Outcome(micros.length, nanos, micros);
        } finally {
            stopped.set(true);
            threads.shutdown();
        }
    }

    /** Measures the time from when a message was to be sent until each of so many consumers has it. */
    private Outcome latency(int rate, int count, int groups) throws Exception {
        ExecutorService threads = Executors.newCachedThreadPool();
        var consumers = IntStream.range(0, groups).mapToObj(nth -> consumer(List.of(STEADY), "latest")).toList();
        try {
            // No message comes in the first second. But from then on the brokers hold fetches of the consumers.
            long[] due = schedule(System.nanoTime() + TimeUnit.SECONDS.toNanos(1), rate, count);
            var received = consumers.stream().map(consumer -> threads.submit(() -> receive(consumer, due))).toList();
            sendWhenDue(due);
            LongStream.Builder micros = LongStream.builder();
            for (Future<long[]> one : received) {
                Arrays.stream(one.get()).forEach(micros);
            }
            return new Outcome((long) count * groups, System.nanoTime() - due[0], micros.build().toArray());
        } finally {
            threads.shutdown();
        }
    }

    private static long[] receive(KafkaConsumer<byte[], byte[]> consumer, long[] due) throws TimeoutException {
        try (consumer) {
            long[] micros = new long[due.length];
            int seen = 0;
            while (seen < due.length) {
                var records = consumer.poll(PATIENCE);
                long now = System.nanoTime();
                if (records.isEmpty()) {
                    throw new TimeoutException(seen + " of " + due.length + " came");
                }
                for (ConsumerRecord<byte[], byte[]> record : records) {
                    micros[seen++] = (now - due[ByteBuffer.wrap(record.value()).getInt()]) / 1000;
                }
            }
            return micros;
        }
    }

    private static long[] schedule(long first, int rate, int count) {
        return LongStream.range(0, count).map(nth -> first + nth * TimeUnit.SECONDS.toNanos(1) / rate).toArray();
    }

    private static void sleepUntil(long due) {
        for (long left = due - System.nanoTime(); left > 0; left = due - System.nanoTime()) {
            LockSupport.parkNanos(left);
        }
    }

    private void sendWhenDue(long[] due) {
        for (int nth = 0; nth < due.length; nth++) {
            sleepUntil(due[nth]);
            byte[] body = ByteBuffer.allocate(BYTES).putInt(nth).array();
            producer.send(new ProducerRecord<>(STEADY, body));
        }
    }
}

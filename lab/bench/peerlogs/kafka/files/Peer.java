import java.io.FileReader;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.function.Consumer;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.CloseOptions;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.WakeupException;
import org.apache.kafka.common.serialization.ByteArraySerializer;
import org.apache.kafka.common.serialization.ByteBufferDeserializer;

/**
 * The client of Apache Kafka. A log is a topic with one partition and three replicas, and the brokers take turns to
 * lead them. Arguments: the producer's properties, and whether all logs share the first topic.
 */
public final class Peer extends Driver {
    private final Properties common = new Properties();
    private final KafkaProducer<byte[], byte[]> producer;
    private final Admin admin;
    private final boolean shared;
    private final List<TopicPartition> partitions = new ArrayList<>();

    public static void main(String[] args) throws Exception {
        Properties settings = new Properties();
        settings.load(new FileReader(args[0]));
        new Peer(settings, Boolean.parseBoolean(args[1])).serve();
    }

    private Peer(Properties settings, boolean shared) throws Exception {
        this.shared = shared;
        common.put("bootstrap.servers", settings.get("bootstrap.servers"));
        admin = Admin.create(common);
        long deadline = System.nanoTime() + Duration.ofMinutes(1).toNanos();
        while (admin.describeCluster().nodes().get().size() < 3) {
            if (System.nanoTime() > deadline) {
                throw new IllegalStateException("three brokers did not register within a minute");
            }
            Thread.sleep(100);
        }
        producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer());
    }

    @Override
    void open() throws Exception {
        int n = partitions.size();
        if (shared && n > 0) {
            return;
        }
        String topic = "log-" + ProcessHandle.current().pid() + "-" + n;
        var replicas = Map.of(0, List.of(n % 3, (n + 1) % 3, (n + 2) % 3));
        admin.createTopics(List.of(new NewTopic(topic, replicas))).all().get();
        producer.partitionsFor(topic);
        partitions.add(new TopicPartition(topic, 0));
    }

    @Override
    void append(int log, byte[] record, Consumer<Exception> done) {
        String topic = partitions.get(shared ? 0 : log).topic();
        producer.send(new ProducerRecord<>(topic, 0, null, record), (where, cause) -> done.accept(cause));
    }

    @Override
    AutoCloseable follow(Runnable got) {
        var consumer = new KafkaConsumer<>(common, new ByteBufferDeserializer(), new ByteBufferDeserializer());
        var followed = partitions.subList(0, 1);
        consumer.assign(followed);
        consumer.seekToEnd(followed);
        consumer.position(followed.get(0)); // the seek is lazy
        Thread polling = new Thread(() -> {
            try {
                for (;;) {
                    consumer.poll(Duration.ofMinutes(1)).forEach(record -> got.run());
                }
            } catch (WakeupException closed) {
                consumer.close(CloseOptions.timeout(Duration.ZERO));
            }
        });
        polling.start();
        return () -> {
            consumer.wakeup();
            polling.join();
        };
    }

    @Override
    void read(Consumer<ByteBuffer> record) {
        try (var consumer = new KafkaConsumer<>(common, new ByteBufferDeserializer(), new ByteBufferDeserializer())) {
            consumer.assign(partitions);
            consumer.seekToBeginning(partitions);
            var ends = consumer.endOffsets(partitions);
            while (partitions.stream().anyMatch(p -> consumer.position(p) < ends.get(p))) {
                var records = consumer.poll(Duration.ofMinutes(1));
                if (records.isEmpty()) {
                    return; // the tally shows what is missing
                }
                records.forEach(r -> record.accept(r.value()));
            }
        }
    }
}

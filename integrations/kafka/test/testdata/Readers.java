import java.time.Duration;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;

/**
 * Reads the topic "in" with each protocol, in a group of that name, until its input ends. It prints
 * what pauses_test.go expects. The argument is the brokers.
 */
public final class Readers implements ConsumerRebalanceListener {
  private static volatile boolean leaves;
  private final String group;

  private Readers(String group) {
    this.group = group;
  }

  public static void main(String[] args) throws Exception {
    Thread.setDefaultUncaughtExceptionHandler((thread, failure) -> {
      failure.printStackTrace();
      Runtime.getRuntime().halt(1);
    });
    for (String group : List.of("classic", "consumer")) {
      new Thread(() -> new Readers(group).consume(args[0])).start();
    }
    System.in.readAllBytes();
    leaves = true;
  }

  @SuppressWarnings({"deprecation", "removal"})
  private void consume(String brokers) {
    Map<String, Object> settings = Map.of("bootstrap.servers", brokers, "group.id", group, "group.protocol", group);
    try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
      consumer.subscribe(List.of("in"), this);
      while (!leaves) {
        for (var record : consumer.poll(Duration.ofMillis(300))) {
          System.out.println(group + " read " + record.partition() + " " + record.value());
        }
      }
    }
  }

  @Override
  public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
    partitions.forEach(p -> System.out.println(group + " got " + p.partition() + " 0"));
  }

  @Override
  public void onPartitionsRevoked(Collection<TopicPartition> partitions) {
    partitions.forEach(p -> System.out.println(group + " gave " + p.partition() + " 0"));
  }
}

import java.time.Duration;
import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Scanner;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.SubscriptionPattern;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;

/** Runs the consumers that crowd_test.go asks for. The argument is the brokers. */
public final class Crowd implements ConsumerRebalanceListener {
  private final String name;
  private volatile boolean leaves;

  private Crowd(String name) {
    this.name = name;
  }

  public static void main(String[] args) {
    Map<String, Crowd> members = new HashMap<>();
    for (Scanner commands = new Scanner(System.in); commands.hasNext(); ) {
      if (commands.next().equals("leave")) {
        members.remove(commands.next()).leaves = true;
        continue;
      }
      Crowd member = new Crowd(commands.next());
      members.put(member.name, member);
      new Thread(() -> member.consume(args[0])).start();
    }
  }

  @SuppressWarnings({"deprecation", "removal"})
  private void consume(String brokers) {
    Map<String, Object> settings = Map.of("bootstrap.servers", brokers, "group.id", "crowd",
        "group.protocol", "consumer", "fetch.max.wait.ms", 2000);
    try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
      if (name.endsWith("0")) {
        consumer.subscribe(new SubscriptionPattern("cr.*"), this);
      } else {
        consumer.subscribe(List.of("crowd"), this);
      }
      while (!leaves) {
        consumer.poll(Duration.ofMillis(300));
      }
    }
  }

  @Override
  public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
    print("got", partitions);
  }

  @Override
  public void onPartitionsRevoked(Collection<TopicPartition> partitions) {
    print("gave", partitions);
  }

  private void print(String verb, Collection<TopicPartition> partitions) {
    long now = ChronoUnit.MICROS.between(Instant.EPOCH, Instant.now());
    for (TopicPartition p : partitions) {
      System.out.println(now + " " + name + " " + verb + " " + p.partition());
    }
  }
}

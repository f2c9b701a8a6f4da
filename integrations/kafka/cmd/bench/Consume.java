import java.time.Duration;
import java.util.Arrays;
import java.util.Map;
import java.util.Random;
import org.apache.kafka.clients.consumer.CloseOptions;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;
import org.apache.kafka.common.serialization.IntegerSerializer;

/**
 * Fills a topic on two servers, and then prints a line for each round with the records a second that a new consumer
 * reads from each. The clients have their default settings. Arguments: the two servers, the topic, the numbers of
 * records and of rounds, and the sizes that the records have in turn.
 */
public final class Consume {
  public static void main(String[] args) throws InterruptedException {
    String topic = args[2];
    int records = Integer.parseInt(args[3]);
    byte[][] values = Arrays.stream(args).skip(5).map(size -> new byte[Integer.parseInt(size)]).toArray(byte[][]::new);
    for (byte[] value : values) {
      new Random().nextBytes(value);
    }
    produce(args[0], topic, records, values);
    produce(args[1], topic, records, values);
    Thread.sleep(2000); // the nodes archive
    for (int round = Integer.parseInt(args[4]); round > 0; round--) {
      System.out.println(consume(args[0], topic, records) + " " + consume(args[1], topic, records));
    }
  }

  private static void produce(String server, String topic, int records, byte[][] values) {
    Map<String, Object> settings = Map.of("bootstrap.servers", server);
    try (var producer = new KafkaProducer<>(settings, new IntegerSerializer(), new ByteArraySerializer())) {
      for (int i = 0; i < records; i++) {
        producer.send(new ProducerRecord<>(topic, i, values[i % values.length]));
      }
    }
  }

  private static double consume(String server, String topic, int records) {
    Map<String, Object> settings = Map.of("bootstrap.servers", server, "auto.offset.reset", "earliest");
    var consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer());
    consumer.assign(consumer.partitionsFor(topic).stream().map(p -> new TopicPartition(topic, p.partition())).toList());
    long began = System.nanoTime();
    for (int left = records; left > 0; ) {
      int got = consumer.poll(Duration.ofMinutes(1)).count();
      if (got == 0) {
        throw new IllegalStateException(server + " has not delivered the last " + left + " records within a minute");
      }
      left -= got;
    }
    double seconds = (System.nanoTime() - began) / 1e9;
    consumer.close(CloseOptions.timeout(Duration.ZERO));
    return records / seconds;
  }
}

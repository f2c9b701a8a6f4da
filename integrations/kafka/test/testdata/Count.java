import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;

/** Counts the values of the topic "words". Arguments: the brokers, and a directory for the state. */
public final class Count {
  public static void main(String[] args) {
    Properties settings = new Properties();
    settings.put("application.id", "count");
    settings.put("group.instance.id", "only");
    settings.put("bootstrap.servers", args[0]);
    settings.put("state.dir", args[1]);
    settings.put("default.key.serde", Serdes.StringSerde.class);
    settings.put("default.value.serde", Serdes.StringSerde.class);
    settings.put("commit.interval.ms", 200);
    StreamsBuilder builder = new StreamsBuilder();
    builder.<String, String>stream("words")
        .groupBy((key, word) -> word)
        .count()
        .toStream()
        .foreach((word, count) -> System.out.println("<" + word + " " + count + ">"));
    KafkaStreams streams = new KafkaStreams(builder.build(), settings);
    Runtime.getRuntime().addShutdownHook(new Thread(streams::close));
    streams.start();
  }
}

import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;

/**
 * Counts the numbers of the topic "in" by their last digit, and writes each count to "out".
 * Arguments: the brokers, and a directory for the state.
 */
public final class CountOnce {
  public static void main(String[] args) {
    Properties settings = new Properties();
    settings.put("application.id", "once");
    settings.put("processing.guarantee", "exactly_once_v2");
    settings.put("group.instance.id", "only");
    settings.put("bootstrap.servers", args[0]);
    settings.put("state.dir", args[1]);
    settings.put("statestore.cache.max.bytes", 0);
    settings.put("repartition.purge.interval.ms", 1000);
    settings.put("default.key.serde", Serdes.StringSerde.class);
    settings.put("default.value.serde", Serdes.StringSerde.class);
    StreamsBuilder builder = new StreamsBuilder();
    builder.<String, String>stream("in")
        .groupBy((key, number) -> number.substring(number.length() - 1))
        .count()
        .toStream()
        .mapValues((digit, count) -> digit + ":" + count)
        .to("out");
    new KafkaStreams(builder.build(), settings).start();
  }
}

import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.CloseOptions;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;

/**
 * Copies the topic "in" to "out" in transactions, until its input ends or Kafka Streams gives up.
 * Arguments: the brokers, and a directory for the state.
 */
public final class Copier {
  public static void main(String[] args) throws Exception {
    Properties settings = new Properties();
    settings.put("application.id", "copier");
    settings.put("processing.guarantee", "exactly_once_v2");
    settings.put("bootstrap.servers", args[0]);
    settings.put("state.dir", args[1]);
    settings.put("default.key.serde", Serdes.StringSerde.class);
    settings.put("default.value.serde", Serdes.StringSerde.class);
    StreamsBuilder builder = new StreamsBuilder();
    builder.stream("in").to("out");

    KafkaStreams streams = new KafkaStreams(builder.build(), settings);
    streams.setStateListener((state, before) -> {
      if (state == KafkaStreams.State.PENDING_ERROR) {
        Runtime.getRuntime().halt(1);
      }
    });
    streams.start();
    System.in.readAllBytes();
    streams.close(CloseOptions.groupMembershipOperation(CloseOptions.GroupMembershipOperation.LEAVE_GROUP));
  }
}

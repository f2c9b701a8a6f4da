import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Comparator;
import java.util.Map;
import java.util.Optional;
import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.serialization.SimpleStringSchema;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.kafka.sink.KafkaRecordSerializationSchema;
import org.apache.flink.connector.kafka.sink.KafkaSink;
import org.apache.flink.connector.kafka.sink.TransactionNamingStrategy;
import org.apache.flink.connector.kafka.source.KafkaSource;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;

/**
 * Copies the topic "in" to "out" with Flink, from its last checkpoint on. Arguments: the brokers, a
 * directory for the checkpoints, and how transactions are named.
 */
public final class CopyOnce {
  public static void main(String[] args) throws Exception {
    Configuration settings = Configuration.fromMap(Map.of(
        "execution.checkpointing.interval", "500ms",
        "execution.checkpointing.dir", "file://" + args[1],
        "execution.checkpointing.externalized-checkpoint-retention", "RETAIN_ON_CANCELLATION",
        "rest.bind-address", "127.0.0.1"));
    lastCheckpoint(Path.of(args[1]))
        .ifPresent(file -> settings.setString("execution.state-recovery.path", "file://" + file.getParent()));

    var text = new SimpleStringSchema();
    var source = KafkaSource.<String>builder()
        .setBootstrapServers(args[0])
        .setTopics("in")
        .setValueOnlyDeserializer(text)
        .build();
    var sink = KafkaSink.<String>builder()
        .setBootstrapServers(args[0])
        .setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE)
        .setTransactionalIdPrefix("copy")
        .setTransactionNamingStrategy(TransactionNamingStrategy.valueOf(args[2]))
        .setRecordSerializer(
            KafkaRecordSerializationSchema.builder().setTopic("out").setValueSerializationSchema(text).build())
        .build();
    var job = StreamExecutionEnvironment.createLocalEnvironment(2, settings);
    job.fromSource(source, WatermarkStrategy.noWatermarks(), "in").uid("in").sinkTo(sink).uid("out");
    job.execute();
  }

  private static Optional<Path> lastCheckpoint(Path directory) throws IOException {
    try (var files = Files.walk(directory)) {
      return files.filter(file -> file.endsWith("_metadata"))
          .max(Comparator.comparingLong(file -> file.toFile().lastModified()));
    }
  }
}

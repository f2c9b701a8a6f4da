package io.btrlog;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;

/**
 * A connection to a cluster. One can serve all logs and threads of a process. Failures throw {@link
 * BtrLogException}. Cancelling a future does not cancel its operation.
 */
public final class Client extends Resource {
  Client(Result result) {
    super(result.handle());
    Dispatcher.opened(handle);
  }

  private Client(Client same, Duration timeout) {
    super(same, timeout);
  }

  /** Returns this same object with another timeout for its calls. */
  public Client withTimeout(Duration limit) {
    return new Client(this, limit);
  }

  /** Describes this object without a request. */
  public Map<String, String> state() {
    return request(Op.STATE, Result::fields).timeout(null).run();
  }

  /** Connects to a cluster. */
  public static Client connect(Config config) {
    return new Request<>(Op.CONNECT, 0, Client::new).options(config.values).run();
  }

  /** Starts {@link #connect}. */
  public static CompletableFuture<Client> connectAsync(Config config) {
    return new Request<>(Op.CONNECT, 0, Client::new).options(config.values).start();
  }

  /** Creates an empty log. */
  public void create(String log, LogOptions options) {
    request(Op.CREATE).text(log).options(options.values).run();
  }

  /** Starts {@link #create}. */
  public CompletableFuture<Void> createAsync(String log, LogOptions options) {
    return request(Op.CREATE).text(log).options(options.values).start();
  }

  /** Changes the given options of a log. */
  public void update(String log, LogOptions options) {
    request(Op.UPDATE).text(log).options(options.values).run();
  }

  /** Starts {@link #update}. */
  public CompletableFuture<Void> updateAsync(String log, LogOptions options) {
    return request(Op.UPDATE).text(log).options(options.values).start();
  }

  /** Fences the writer, and removes the log for good. */
  public void delete(String log) {
    request(Op.DELETE).text(log).run();
  }

  /** Starts {@link #delete}. */
  public CompletableFuture<Void> deleteAsync(String log) {
    return request(Op.DELETE).text(log).start();
  }

  /** Returns a log's options, and id, epoch, generation, trim_before and more. */
  public Map<String, String> info(String log) {
    return request(Op.INFO, Result::fields).text(log).run();
  }

  /** Starts {@link #info}. */
  public CompletableFuture<Map<String, String>> infoAsync(String log) {
    return request(Op.INFO, Result::fields).text(log).start();
  }

  /** Returns the names that start with a prefix, sorted. */
  public List<String> logs(String prefix) {
    return request(Op.LIST, Result::lines).text(prefix).run();
  }

  /** Starts {@link #logs}. */
  public CompletableFuture<List<String>> logsAsync(String prefix) {
    return request(Op.LIST, Result::lines).text(prefix).start();
  }

  /** Describes the cluster's nodes. */
  public List<Map<String, String>> nodes() {
    return request(Op.NODES, Result::blocks).run();
  }

  /** Starts {@link #nodes}. */
  public CompletableFuture<List<Map<String, String>>> nodesAsync() {
    return request(Op.NODES, Result::blocks).start();
  }

  /** Is like {@link LogWriter#trim}, and fences nobody. */
  public void trim(String log, long before) {
    request(Op.TRIM).text(log).number(before).run();
  }

  /** Starts {@link #trim}. */
  public CompletableFuture<Void> trimAsync(String log, long before) {
    return request(Op.TRIM).text(log).number(before).start();
  }

  /** Is like {@link LogWriter#trimPosition}, and fences nobody. */
  public void trimPosition(String log, long before) {
    request(Op.TRIM_POSITION).text(log).number(before).run();
  }

  /** Starts {@link #trimPosition}. */
  public CompletableFuture<Void> trimPositionAsync(String log, long before) {
    return request(Op.TRIM_POSITION).text(log).number(before).start();
  }

  /** Keeps records from trims, retention and deletion. It replaces a hold of the same name. */
  public void setHold(String log, Hold hold) {
    request(Op.SET_HOLD).text(log).options(hold.values).run();
  }

  /** Starts {@link #setHold}. */
  public CompletableFuture<Void> setHoldAsync(String log, Hold hold) {
    return request(Op.SET_HOLD).text(log).options(hold.values).start();
  }

  /** Removes a hold, if it is there. */
  public void releaseHold(String log, Hold hold) {
    request(Op.RELEASE_HOLD).text(log).options(hold.values).run();
  }

  /** Starts {@link #releaseHold}. */
  public CompletableFuture<Void> releaseHoldAsync(String log, Hold hold) {
    return request(Op.RELEASE_HOLD).text(log).options(hold.values).start();
  }

  /** Deletes a log even if it has holds. */
  public void deleteHeld(String log) {
    request(Op.DELETE_HELD).text(log).run();
  }

  /** Starts {@link #deleteHeld}. */
  public CompletableFuture<Void> deleteHeldAsync(String log) {
    return request(Op.DELETE_HELD).text(log).start();
  }

  /** Fences the previous writer, and recovers all committed records. */
  public LogWriter openWriter(String log, WriterOptions options) {
    return request(Op.OPEN_WRITER, LogWriter::new).text(log).options(options.values).run();
  }

  /** Starts {@link #openWriter}. */
  public CompletableFuture<LogWriter> openWriterAsync(String log, WriterOptions options) {
    return request(Op.OPEN_WRITER, LogWriter::new).text(log).options(options.values).start();
  }

  /** Opens a log for reading. */
  public LogReader openReader(String log) {
    return request(Op.OPEN_READER, LogReader::new).text(log).run();
  }

  /** Starts {@link #openReader}. */
  public CompletableFuture<LogReader> openReaderAsync(String log) {
    return request(Op.OPEN_READER, LogReader::new).text(log).start();
  }

  /** Opens a reader that uses only the object store, because the nodes are gone. */
  public LogReader openArchiveReader(String log) {
    return request(Op.OPEN_READER, LogReader::new)
        .text(log)
        .options(Map.of("archive_only", "true"))
        .run();
  }

  /** Replaces {@link Config#keys} after a rotation. */
  public void updateKeys(String keys) {
    request(Op.UPDATE_KEYS).text(keys).run();
  }

  /** Returns the metrics in the text format of Prometheus. */
  public String metrics() {
    return request(Op.METRICS, Result::text).run();
  }

  /** Takes the messages for operators. The client keeps the last 256. */
  public List<String> messages() {
    return request(Op.MESSAGES, Result::lines).run();
  }
}

package io.btrlog;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;

/**
 * Owns a log until it is closed or fenced. Appends get their LSNs in the order of the calls. With a
 * timeout of zero, they fail with WINDOW_FULL instead of waiting for room.
 */
public final class LogWriter extends Resource {
  private static final Word COMMITTED = new Word(Header.WORDS, "committed");
  private static final Word POSITION = new Word(Header.WORDS, "position");

  LogWriter(Result result) {
    super(result.handle());
  }

  private LogWriter(LogWriter same, Duration timeout) {
    super(same, timeout);
  }

  /** Returns this same object with another timeout for its calls. */
  public LogWriter withTimeout(Duration limit) {
    return new LogWriter(this, limit);
  }

  /** Describes this object without a request. */
  public Map<String, String> state() {
    return request(Op.STATE, Result::fields).timeout(null).run();
  }

  /** Sends a record and returns its LSN. After an exception, nothing was written. */
  public long append(byte[] record) {
    return request(Op.APPEND, Result::number).records(List.of(record)).run();
  }

  /** Starts {@link #append}. */
  public CompletableFuture<Long> appendAsync(byte[] record) {
    return request(Op.APPEND, Result::number).records(List.of(record)).start();
  }

  /** Appends all of the records or none, and returns the last LSN. */
  public long appendBatch(List<byte[]> records) {
    return request(Op.APPEND, Result::number).records(records).run();
  }

  /** Starts {@link #appendBatch}. */
  public CompletableFuture<Long> appendBatchAsync(List<byte[]> records) {
    return request(Op.APPEND, Result::number).records(records).start();
  }

  /** Appends a batch with a position, which must not fall. */
  public long appendAt(long position, List<byte[]> records) {
    return request(Op.APPEND_AT, Result::number).number(position).records(records).run();
  }

  /** Starts {@link #appendAt}. */
  public CompletableFuture<Long> appendAtAsync(long position, List<byte[]> records) {
    return request(Op.APPEND_AT, Result::number).number(position).records(records).start();
  }

  /** Waits until all records up to an LSN are committed. After an exception, they still may be. */
  public void sync(long lsn) {
    request(Op.SYNC).number(lsn).run();
  }

  /** Starts {@link #sync}. */
  public CompletableFuture<Void> syncAsync(long lsn) {
    return request(Op.SYNC).number(lsn).start();
  }

  /** Returns one record, even if it is still in flight. */
  public byte[] read(long lsn) {
    return request(Op.READ, Result::bytes).number(lsn).run();
  }

  /** Starts {@link #read}. */
  public CompletableFuture<byte[]> readAsync(long lsn) {
    return request(Op.READ, Result::bytes).number(lsn).start();
  }

  /** Removes the records below an LSN for good. */
  public void trim(long before) {
    request(Op.TRIM).number(before).run();
  }

  /** Starts {@link #trim}. */
  public CompletableFuture<Void> trimAsync(long before) {
    return request(Op.TRIM).number(before).start();
  }

  /** Removes the records below a position for good. */
  public void trimPosition(long before) {
    request(Op.TRIM_POSITION).number(before).run();
  }

  /** Starts {@link #trimPosition}. */
  public CompletableFuture<Void> trimPositionAsync(long before) {
    return request(Op.TRIM_POSITION).number(before).start();
  }

  /** Returns the LSN up to which the log is in the object store, and survives its nodes. */
  public long archived() {
    return request(Op.ARCHIVED, Result::number).run();
  }

  /** Starts {@link #archived}. */
  public CompletableFuture<Long> archivedAsync() {
    return request(Op.ARCHIVED, Result::number).start();
  }

  /** Has the records up to an LSN archived soon, and waits. Give it a minute or more. */
  public void archive(long lsn) {
    request(Op.ARCHIVE).number(lsn).run();
  }

  /** Starts {@link #archive}. */
  public CompletableFuture<Void> archiveAsync(long lsn) {
    return request(Op.ARCHIVE).number(lsn).start();
  }

  /** Moves the log to other nodes. */
  public void reopen(WriterOptions options) {
    request(Op.REOPEN).options(options.values).run();
  }

  /** Starts {@link #reopen}. */
  public CompletableFuture<Void> reopenAsync(WriterOptions options) {
    return request(Op.REOPEN).options(options.values).start();
  }

  /** Returns the highest LSN that is known to be committed. */
  public long committed() {
    return progress(COMMITTED);
  }

  /** Returns the position of the last committed record. */
  public long committedPosition() {
    return progress(POSITION);
  }

  /** Keeps standbys away; call it about every 100 ms. It throws if the writer has ended. */
  public void heartbeat() {
    try (Scratch memory = Scratch.take(0)) {
      memory.check(Native.btrlogHeartbeat(handle, memory.error));
    }
  }

  private long progress(Word field) {
    try (Scratch words = Scratch.take(Header.WORDS.size())) {
      words.check(Native.btrlogProgress(handle, words.address, words.error));
      return field.get(words.bytes(), 0);
    }
  }
}

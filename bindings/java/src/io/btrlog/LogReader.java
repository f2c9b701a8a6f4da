package io.btrlog;

import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.Map;
import java.util.concurrent.CompletableFuture;

/** Reads committed records, and fences nobody. */
public final class LogReader extends Resource {
  LogReader(Result result) {
    super(result.handle());
  }

  private LogReader(LogReader same, Duration timeout) {
    super(same, timeout);
  }

  /** Returns this same object with another timeout for its calls. */
  public LogReader withTimeout(Duration limit) {
    return new LogReader(this, limit);
  }

  /** Describes this object without a request. */
  public Map<String, String> state() {
    return request(Op.STATE, Result::fields).timeout(null).run();
  }

  /** Returns one record. */
  public byte[] read(long lsn) {
    return request(Op.READ, Result::bytes).number(lsn).run();
  }

  /** Starts {@link #read}. */
  public CompletableFuture<byte[]> readAsync(long lsn) {
    return request(Op.READ, Result::bytes).number(lsn).start();
  }

  /** Returns the LSN up to which the log is in the object store, and survives its nodes. */
  public long archived() {
    return request(Op.ARCHIVED, Result::number).run();
  }

  /** Starts {@link #archived}. */
  public CompletableFuture<Long> archivedAsync() {
    return request(Op.ARCHIVED, Result::number).start();
  }

  /** Returns the highest committed LSN, or 0. */
  public long tail() {
    return request(Op.TAIL, Result::number).run();
  }

  /** Starts {@link #tail}. */
  public CompletableFuture<Long> tailAsync() {
    return request(Op.TAIL, Result::number).start();
  }

  /** Returns the first LSN whose position is at least the given one. */
  public long seek(long position) {
    return request(Op.SEEK, Result::number).number(position).run();
  }

  /** Starts {@link #seek}. */
  public CompletableFuture<Long> seekAsync(long position) {
    return request(Op.SEEK, Result::number).number(position).start();
  }

  /** Returns how long the writer has been silent; see {@link WriterOptions#ifSilentFor}. */
  public Duration writerSilence() {
    return request(Op.WRITER_SILENCE, r -> Duration.ofNanos(r.number())).run();
  }

  /** Starts {@link #writerSilence}. */
  public CompletableFuture<Duration> writerSilenceAsync() {
    return request(Op.WRITER_SILENCE, r -> Duration.ofNanos(r.number())).start();
  }

  /** Reads a range with both its ends. 0 means the oldest and the newest record. */
  public Cursor scan(long from, long to) {
    return cursor(from, to, ScanMode.SCAN);
  }

  /** Is like {@link #scan}, but goes from the last record of the range to the first. */
  public Cursor scanBackward(long from, long to) {
    return cursor(from, to, ScanMode.BACKWARD);
  }

  /** Is like {@link #scan}, but waits for more at the end. */
  public Cursor follow(long from) {
    return cursor(from, 0, ScanMode.FOLLOW);
  }

  /** Is like {@link #scan}, but leaves the records encrypted. */
  public Cursor scanStored(long from, long to) {
    return cursor(from, to, ScanMode.STORED);
  }

  private Cursor cursor(long from, long to, ScanMode scanMode) {
    Request.unsigned(Math.min(from, to));
    int mode = scanMode.ordinal();
    try (Scratch memory = Scratch.take(Long.BYTES)) {
      ByteBuffer output = memory.bytes();
      memory.check(Native.btrlogScan(handle, from, to, mode, memory.address, memory.error));
      return new Cursor(output.getLong(0));
    }
  }
}

package io.btrlog;

import java.time.Duration;
import java.util.HashMap;
import java.util.Map;

/** The options of a writer. A reopen accepts the last three. */
public final class WriterOptions {
  final Map<String, String> values = new HashMap<>();

  /** Starts with the defaults. */
  public WriterOptions() {}

  /** Sets an option as btrlog.h spells it, for example from a configuration file. */
  public WriterOptions set(String name, String value) {
    values.put(name, value);
    return this;
  }

  /** For standbys: fails unless the writer has been silent this long. */
  public WriterOptions ifSilentFor(Duration value) {
    return set("if_silent_for", value.toNanos() + "ns");
  }

  /** The limit for uncommitted bytes; 16 MiB by default. */
  public WriterOptions windowBytes(long value) {
    return set("window_bytes", Long.toString(value));
  }

  /** Limits the cache of committed records. */
  public WriterOptions retainRecords(long value) {
    return set("retain_records", Long.toString(value));
  }

  /** Limits the size of that cache. */
  public WriterOptions retainBytes(long value) {
    return set("retain_bytes", Long.toString(value));
  }

  /** Only fences or moves the log. */
  public WriterOptions noAppends(boolean value) {
    return set("no_appends", Boolean.toString(value));
  }

  /** The id from the log's info. It protects a new log of the same name. */
  public WriterOptions logId(String value) {
    return set("log_id", value);
  }

  /** With the id, the epoch of this program's last writer. It fails if another has come since. */
  public WriterOptions resumes(long value) {
    return set("resumes", Long.toUnsignedString(value));
  }

  /** An unsigned number that rises with each new owner. A lower one than the log's fails. */
  public WriterOptions generation(long value) {
    return set("generation", Long.toUnsignedString(value));
  }

  /** Instead of the client's kind. */
  public WriterOptions kind(String value) {
    return set("kind", value);
  }

  /** Opens as an owner after this much silence, and fails if the previous writer is alive. */
  public WriterOptions takeoverAfter(Duration value) {
    return set("takeover_after", value.toNanos() + "ns");
  }

  /** Opens as an owner, however long the previous writer stays alive. */
  public WriterOptions standBy(boolean value) {
    return set("stand_by", Boolean.toString(value));
  }

  /** Opens at once, and needs no generation. With a kind, it opens as an owner. */
  public WriterOptions force(boolean value) {
    return set("force", Boolean.toString(value));
  }

  /** Sends an owner's heartbeats only for this long after each call of {@code heartbeat}. */
  public WriterOptions healthyFor(Duration value) {
    return set("healthy_for", value.toNanos() + "ns");
  }

  /** Lets an owner open a log with a retention limit. */
  public WriterOptions trimmable(boolean value) {
    return set("trimmable", Boolean.toString(value));
  }

  /** Declares the log a part of that one, which must list it among its parts. */
  public WriterOptions whole(String value) {
    return set("whole", value);
  }

  /** Declares the logs that are mirrored, copied, protected and deleted with this one. */
  public WriterOptions parts(String... value) {
    return set("parts", String.join(",", value));
  }

  /** Declares the logs that a mirror takes along with this one. */
  public WriterOptions needs(String... value) {
    return set("needs", String.join(",", value));
  }

  /** Declares that the records are useless without the objects beside the log. */
  public WriterOptions objects(boolean value) {
    return set("objects", Boolean.toString(value));
  }

  /** Moves the log to these nodes. */
  public WriterOptions nodes(String... value) {
    return set("nodes", String.join(",", value));
  }

  /** Replaces nodes; each item is {@code old=new}. */
  public WriterOptions replace(String... value) {
    return set("replace", String.join(",", value));
  }

  /** The quorum of the new nodes. */
  public WriterOptions writeQuorum(long value) {
    return set("write_quorum", Long.toString(value));
  }
}

package io.btrlog;

import java.time.Duration;
import java.util.HashMap;
import java.util.Map;

/** The options of a log. An update accepts those up to {@code retainBytes}. */
public final class LogOptions {
  final Map<String, String> values = new HashMap<>();

  /** Starts with the defaults. */
  public LogOptions() {}

  /** Sets an option as btrlog.h spells it, for example from a configuration file. */
  public LogOptions set(String name, String value) {
    values.put(name, value);
    return this;
  }

  /** One of node, zone, zone+node and zone+node-cheap, instead of the next three. */
  public LogOptions survive(String value) {
    return set("survive", value);
  }

  /** The number of nodes; 3 by default. */
  public LogOptions replicas(long value) {
    return set("replicas", Long.toString(value));
  }

  /** A majority by default. */
  public LogOptions writeQuorum(long value) {
    return set("write_quorum", Long.toString(value));
  }

  /** The least number of zones. */
  public LogOptions zones(long value) {
    return set("zones", Long.toString(value));
  }

  /** The age at which records are archived; 5 minutes by default. */
  public LogOptions flushAge(Duration value) {
    return set("flush_age", value.toNanos() + "ns");
  }

  /** Trims older records. */
  public LogOptions retainAge(Duration value) {
    return set("retain_age", value.toNanos() + "ns");
  }

  /** Trims the log to this size. */
  public LogOptions retainBytes(long value) {
    return set("retain_bytes", Long.toString(value));
  }

  /** The names of the nodes, if the client shall not choose. */
  public LogOptions nodes(String... value) {
    return set("nodes", String.join(",", value));
  }

  /** The limit for uncommitted records; 1024 by default. */
  public LogOptions window(long value) {
    return set("window", Long.toString(value));
  }

  /** Either disk, or memory: a power failure may then lose ten seconds. */
  public LogOptions durability(String value) {
    return set("durability", value);
  }

  /** The size at which records are archived; 16 MiB by default. */
  public LogOptions segmentBytes(long value) {
    return set("segment_bytes", Long.toString(value));
  }

  /** Gives each record a number of yours that never falls. */
  public LogOptions positions(boolean value) {
    return set("positions", Boolean.toString(value));
  }

  /** The kind in the log's mark, instead of the client's. */
  public LogOptions kind(String value) {
    return set("kind", value);
  }

  /** Tells operators what the log holds. */
  public LogOptions label(String value) {
    return set("label", value);
  }

  /** Lets any program trim the log. */
  public LogOptions trimmable(boolean value) {
    return set("trimmable", Boolean.toString(value));
  }
}

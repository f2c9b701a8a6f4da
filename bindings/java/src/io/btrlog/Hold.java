package io.btrlog;

import java.time.Duration;
import java.util.HashMap;
import java.util.Map;

/** Keeps a log's records from an LSN on. */
public final class Hold {
  final Map<String, String> values = new HashMap<>();

  /** Starts with the defaults. */
  public Hold() {}

  /** Sets an option as btrlog.h spells it, for example from a configuration file. */
  public Hold set(String name, String value) {
    values.put(name, value);
    return this;
  }

  /** Required; like the name of a log. */
  public Hold name(String value) {
    return set("name", value);
  }

  /** The first record to keep. By default a hold stays where it is, and a new one keeps all. */
  public Hold fromLsn(long value) {
    return set("from_lsn", Long.toString(value));
  }

  /** Lets the hold end if it is not set again for this long. */
  public Hold expiry(Duration value) {
    return set("expiry", value.toNanos() + "ns");
  }

  /** Raises an alert if the hold keeps records, and is not set again for this long. */
  public Hold stuckAfter(Duration value) {
    return set("stuck_after", value.toNanos() + "ns");
  }

  /** The id from the log's info. It protects a new log of the same name. */
  public Hold logId(String value) {
    return set("log_id", value);
  }
}

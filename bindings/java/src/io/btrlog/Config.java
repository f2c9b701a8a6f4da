package io.btrlog;

import java.nio.file.Path;
import java.time.Duration;
import java.util.LinkedHashMap;
import java.util.Map;

/** The options of a client. Set either {@code nodes} or {@code store}. */
public final class Config {
  final Map<String, String> values = new LinkedHashMap<>();

  /** Starts with the defaults. */
  public Config() {}

  /** Sets an option as btrlog.h spells it, for example from a configuration file. */
  public Config set(String name, String value) {
    values.put(name, value);
    return this;
  }

  /** The addresses (host:port) of some nodes. One that replies is enough. */
  public Config nodes(String... value) {
    return set("nodes", String.join(",", value));
  }

  /**
   * Adds one of several clusters between which a mirror may move logs. Of its options, only {@code
   * nodes}, {@code store}, {@code root}, {@code credentials} and {@code tokenFile} may be set.
   */
  public Config cluster(String name, Config where) {
    set("cluster." + name + ".nodes", ""); // so that a cluster without options is refused
    where.values.forEach((option, value) -> set("cluster." + name + "." + option, value));
    return this;
  }

  /** The object store's URL. */
  public Config store(String value) {
    return set("store", value);
  }

  /** The cluster's prefix in the store. */
  public Config root(String value) {
    return set("root", value);
  }

  /** A directory from {@code btrlog cert issue} or {@code btrlog token issue}. */
  public Config credentials(Path value) {
    return set("credentials", value.toString());
  }

  /** A token outside that directory. */
  public Config tokenFile(Path value) {
    return set("token_file", value.toString());
  }

  /** A file from {@code btrlog key new}. Records are then encrypted. */
  public Config keyFile(Path value) {
    return set("key_file", value.toString());
  }

  /** The content of such a file. */
  public Config keys(String value) {
    return set("keys", value);
  }

  /** This host's zone. A record then enters each other zone once. */
  public Config zone(String value) {
    return set("zone", value);
  }

  /** Sends to every node directly, even with a zone. */
  public Config noForwarding(boolean value) {
    return set("no_forwarding", Boolean.toString(value));
  }

  /** A name for operators. */
  public Config opener(String value) {
    return set("opener", value);
  }

  /** The limit for each wait that has no other; 10 seconds by default. */
  public Config timeout(Duration value) {
    return set("timeout", value.toNanos() + "ns");
  }

  /** By default the path's MTU decides. */
  public Config maxDatagramBytes(long value) {
    return set("max_datagram_bytes", Long.toString(value));
  }

  /** How late the store may list a new object. */
  public Config listingLag(Duration value) {
    return set("listing_lag", value.toNanos() + "ns");
  }

  /** Names this program. New logs get it as their mark, and other kinds refuse its writes. */
  public Config kind(String value) {
    return set("kind", value);
  }

  /** Reads a mirror's copy to its end even if it is not following, or is over a minute behind. */
  public Config acceptLag(boolean value) {
    return set("accept_lag", Boolean.toString(value));
  }
}

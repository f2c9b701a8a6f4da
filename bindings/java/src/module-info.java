/** The client of BtrLog, a replicated write-ahead log. Start with {@link io.btrlog.Client}. */
module io.btrlog {
  exports io.btrlog;
}

package io.btrlog;

/** One record of a log. The epoch is 0 if it is unknown, and the position if the log has none. */
public record LogRecord(long lsn, long epoch, long position, byte[] data) {}

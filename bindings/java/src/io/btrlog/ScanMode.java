package io.btrlog;

/** A btrlog_scan_mode, whose value is the ordinal. A test compares it with btrlog.h. */
enum ScanMode {
  SCAN,
  FOLLOW,
  STORED,
  BACKWARD,
}

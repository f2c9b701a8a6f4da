#include <cstdio>

#include "btrlog_rocksdb.h"

int main(int argc, char** argv) {
  if (argc != 3) {
    std::fputs(
        "usage: btrlog-rocksdb-trim btrlog://HOST:PORT/LOG CHECKPOINT\n"
        "Removes the records that the checkpoint's directory does not need. Name the oldest one that you keep.\n",
        stderr);
    return 2;
  }
  auto print = [](const std::string& message) { std::fprintf(stderr, "%s\n", message.c_str()); };
  rocksdb::Status status = btrlog_rocksdb::Trim(argv[1], argv[2], print);
  if (!status.ok()) std::fprintf(stderr, "%s\n", status.ToString().c_str());
  return status.ok() ? 0 : 1;
}

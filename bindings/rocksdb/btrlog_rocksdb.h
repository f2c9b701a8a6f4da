// RocksDB's write-ahead log in BtrLog. A URI is btrlog://HOST:PORT,HOST:PORT/LOG?OPTION:VALUE&OPTION:VALUE.
// Loading this library also registers that scheme with RocksDB.
#ifndef BTRLOG_ROCKSDB_H
#define BTRLOG_ROCKSDB_H

#include <rocksdb/file_system.h>

#include <functional>
#include <memory>
#include <string>

namespace btrlog_rocksdb {

// Returns a file system for one database. Opening the database for writing fences its previous host.
rocksdb::Status NewFileSystem(const std::string& uri, std::shared_ptr<rocksdb::FileSystem>* result);

// Removes the records that a checkpoint does not need. Older checkpoints can then no longer be restored.
// It first syncs the checkpoint, and waits up to ten minutes for the log to be archived as far as the checkpoint goes.
rocksdb::Status Trim(const std::string& uri, const std::string& checkpoint_directory);

// Is like the other, and describes its wait every ten seconds.
using Progress = std::function<void(const std::string& message)>;
rocksdb::Status Trim(const std::string& uri, const std::string& checkpoint_directory, const Progress& progress);

}  // namespace btrlog_rocksdb
#endif

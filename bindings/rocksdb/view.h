// Shows a reader the WALs that a checkpoint lacks, without changing the checkpoint. It may be somebody's backup.
#ifndef BTRLOG_ROCKSDB_VIEW_H
#define BTRLOG_ROCKSDB_VIEW_H

#include <thread>

#include "mirror.h"

namespace btrlog_rocksdb {

// The WALs of one checkpoint, in temporary files. They only grow, because a secondary instance keeps the last one open.
class View {
 public:
  explicit View(WalFeed feed);

  bool Has(uint64_t wal);
  uint64_t Size(uint64_t wal);
  std::unique_ptr<rocksdb::FSSequentialFile> Open(uint64_t wal);
  // Adds the WALs to the names of a directory. If one is open, it first fetches what is new.
  void List(std::vector<std::string>* names);
  // Tells whether a reader has a WAL open. Only a secondary instance does so for long.
  bool IsInUse();

 private:
  class Wal;
  class Cursor;
  void Fetch();
  bool HasCursors() const;

  std::mutex mutex_;  // guards the rest
  WalFeed feed_;
  std::map<uint64_t, std::shared_ptr<Wal>> wals_;
  std::exception_ptr failure_;  // after one, a further record would leave a hole
};

// The views of one file system.
class Views {
 public:
  explicit Views(const Target& target) : target_(target) {}

  // Gives a checkpoint a view that is up to date, or throws if the log cannot. Other directories get none.
  void Begin(const Path& directory);
  // The directory has been opened for writing. A secondary instance keeps its view, which then fails.
  void End(const Path& directory);
  // These return null if there is none.
  std::shared_ptr<View> Of(const Path& directory);
  std::shared_ptr<View> WithWal(const Path& file);

 private:
  struct Opened {
    std::shared_ptr<View> view;
    std::thread::id by;
  };

  const Target& target_;
  std::mutex mutex_;
  std::map<Path, Opened> all_;
};

}  // namespace btrlog_rocksdb
#endif

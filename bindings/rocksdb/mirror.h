// Keeps a database's WAL files in a log. The local ones are copies, which every open for writing writes anew.
//
//  1. The log has a WAL's creation before the directory has the file. No later host can then reuse its number.
//  2. The log has a manifest's fingerprint before the directory has those bytes. No table then holds a write that the
//     log lacks. A directory is a state of this database only if the log has its fingerprint, which also tells
//     where its replay begins. So the plugin need not understand manifests, whose format changes.
//  3. Young databases have equal manifests. So a directory must also name no other log, and its WALs must agree with
//     the log's. For that, the log has a WAL's bytes before a checkpoint has them.
//  4. A directory is marked before RocksDB writes to it, and a reader of a marked one uses its own WALs.
//  5. A checkpoint opens only with the records of rules 2 and 3. So the archive has them before a trim gives up older
//     checkpoints. Otherwise the loss of the nodes would leave none that opens.
//  6. The log notes an ingestion before it is acknowledged, and a directory from before it is refused.
//  7. The log names the directory that writes to it, so that a former host cannot take it back.
#ifndef BTRLOG_ROCKSDB_MIRROR_H
#define BTRLOG_ROCKSDB_MIRROR_H

#include <filesystem>
#include <functional>
#include <mutex>

#include "btrlog_rocksdb.h"
#include "records.h"

namespace btrlog_rocksdb {

using Path = std::filesystem::path;

// The block of RocksDB's format for WALs and manifests.
constexpr size_t kBlockBytes = 32768;

// Returns the number in the name of a WAL, or 0.
uint64_t WalNumber(const Path& file);

// Returns the name of a WAL.
std::string WalName(uint64_t wal);

// Returns the end of the last whole record in a WAL or a manifest. It reads on from an earlier result.
uint64_t WholeRecords(const Path& file, uint64_t known = 0);

// Returns "" if the file is missing.
std::string FirstWord(const Path& file);

// Removes the mark of rule 4, when the database is gone.
void Unmark(const Path& directory);

// Each call passes on the creations and the data of WALs that the log has got since the last one.
using WalFeed = std::function<void(const std::function<void(const Entry&)>& use)>;

// A parsed URI, and its client. Here and below, failures throw.
struct Target {
  explicit Target(const std::string& uri);
  // Returns what a checkpoint lacks, and fences nobody. The result is empty for any other directory.
  WalFeed Follow(const Path& directory) const;
  void Trim(const Path& checkpoint, const Progress& progress) const;

  std::string log;
  bool adopt = false, allow_gap = false, destroy = false;
  std::optional<btrlog::Client> client;
};

class Mirror {
 public:
  // Fences the previous host, and writes the directory's WAL files. A directory that is refused fences nobody.
  Mirror(const Target& target, Path directory);
  const Path& directory() const { return directory_; }

  // Create, Manifest, Families, Ingested and Destroy return when their record is committed. Write, Forget and Occupy
  // only append, and Sync waits for all records so far.
  void Create(uint64_t wal);
  void Write(uint64_t wal, std::string_view bytes);
  void Forget(uint64_t wal);
  void Manifest(const Fingerprint& fingerprint);
  // Logs a change of the column families. Only the thread that writes the manifest may call it.
  void Families();
  // Says that the last manifest has an ingested file, which the log cannot restore.
  void Ingested();
  // Says that the database has data outside its WALs, so that no new one may take the log.
  void Occupy();
  void Destroy();
  void Sync();

 private:
  btrlog::Lsn Append(const Entry& entry);
  btrlog::Lsn Needed() const { return live_.empty() ? last_ + 1 : live_.begin()->second; }
  void Mark() const;
  void Adopt(const Fingerprint& fingerprint);

  const Path directory_;
  std::string log_id_, token_, families_;
  btrlog::Writer writer_;
  std::mutex mutex_;                  // guards the rest
  std::optional<Fingerprint> state_;  // the last that RocksDB has written
  bool is_new_ = false;
  btrlog::Lsn last_ = 0;
  std::map<uint64_t, btrlog::Lsn> live_;  // the WALs in the directory, and where each begins
  std::exception_ptr failure_;            // after one, a further record would leave a hole in its WAL
};

}  // namespace btrlog_rocksdb
#endif

// Connects a Mirror with RocksDB. An open locks its directory and then looks for CURRENT. The mirror lives from that
// look until the unlock. DestroyDB takes the lock too, but only deletes, and so leaves the log alone.
#include <rocksdb/utilities/object_registry.h>

#include <atomic>

#include "btrlog_rocksdb.h"
#include "ingestions.h"
#include "mirror.h"
#include "view.h"

namespace btrlog_rocksdb {
namespace {

using namespace rocksdb;
using Writable = std::unique_ptr<FSWritableFile>;

// RocksDB is not safe for exceptions.
template <class Work>
IOStatus Guard(Work work) {
  try {
    work();
    return IOStatus::OK();
  } catch (const btrlog::Error& e) {
    return e.code() == BTRLOG_FENCED ? IOStatus::IOFenced(e.what()) : IOStatus::IOError(e.what());
  } catch (const std::exception& e) {
    return IOStatus::IOError("btrlog", e.what());
  }
}

bool IsManifest(const Path& file) { return file.filename().string().starts_with("MANIFEST-"); }

// RocksDB asks for special options before it replays a manifest or a WAL, so those can carry a note. A backup or a
// checkpoint only copies the files, and its reads have none.
constexpr const char* kReplays = "btrlog.replays";

FileOptions ForReplay(FileOptions options) {
  options.io_options.property_bag[kReplays] = "true";
  return options;
}

IOStatus SkipsLog() {
  return IOStatus::NotSupported(
      "btrlog: best_efforts_recovery and RepairDB would skip writes that the log has; restore a checkpoint instead");
}

// RocksDB does without the calls that a file system lacks, or reports the failure.
IOStatus Unlogged(const std::string& call) {
  return IOStatus::NotSupported("btrlog: the log cannot follow this change of a WAL or a manifest", call);
}

// Tells whether bytes of a manifest may have the tag that adds or drops a column family: 201 or 202, as a varint that
// the end of a block can split. To know it, RocksDB must read the whole manifest, which is too slow for every flush.
bool MayChangeFamilies(std::string_view bytes, uint64_t offset) {
  for (size_t next = 1; next <= bytes.size(); next++) {
    if (bytes[next - 1] != '\xc9' && bytes[next - 1] != '\xca') continue;
    if (next == bytes.size() || bytes[next] == 1 || (offset + next) % kBlockBytes == 0) return true;
  }
  return false;
}

// A WAL, or a manifest if its number is 0. A WAL's local copy is never synced.
class MirroredFile : public FSWritableFileOwnerWrapper {
 public:
  MirroredFile(Writable local, std::shared_ptr<Mirror> mirror, std::shared_ptr<Ingestions> ingestions, const Path& file)
      : FSWritableFileOwnerWrapper(std::move(local)),
        mirror_(std::move(mirror)),
        ingestions_(std::move(ingestions)),
        name_(file.filename()),
        wal_(WalNumber(file)) {}

  IOStatus Append(const Slice& data, const IOOptions& o, IODebugContext* d) override {
    std::string_view bytes(data.data(), data.size());
    if (!wal_) {
      families_due_ |= MayChangeFamilies(bytes, fingerprint_.length());
      ingestions_->Search(bytes, fingerprint_.length());
      fingerprint_.Add(bytes);
    }
    IOStatus s = Guard([&] { wal_ ? mirror_->Write(wal_, bytes) : mirror_->Manifest(fingerprint_); });
    if (!s.ok()) return s;
    // RocksDB would resume after a full disk, and reuse the sequence numbers of a write that the log has.
    s = target()->Append(data, o, d);
    if (s.ok()) size_ += data.size();
    if (s.ok() || !wal_) return s;
    return IOStatus::IOFenced("btrlog: open the database again", s.ToString());
  }
  IOStatus Append(const Slice& data, const IOOptions& o, const DataVerificationInfo&, IODebugContext* d) override {
    return Append(data, o, d);
  }
  IOStatus PositionedAppend(const Slice&, uint64_t, const IOOptions&, IODebugContext*) override {
    return Unlogged("PositionedAppend");
  }
  IOStatus PositionedAppend(const Slice&, uint64_t, const IOOptions&, const DataVerificationInfo&,
                            IODebugContext*) override {
    return Unlogged("PositionedAppend");
  }
  // A cut at the end only frees space that was reserved.
  IOStatus Truncate(uint64_t size, const IOOptions& o, IODebugContext* d) override {
    return size == size_ ? target()->Truncate(size, o, d) : Unlogged("Truncate");
  }
  IOStatus Sync(const IOOptions& o, IODebugContext* d) override {
    return wal_ ? SyncLog() : AfterSync(target()->Sync(o, d));
  }
  IOStatus Fsync(const IOOptions& o, IODebugContext* d) override {
    return wal_ ? SyncLog() : AfterSync(target()->Fsync(o, d));
  }
  IOStatus Close(const IOOptions& o, IODebugContext* d) override {
    IOStatus local = target()->Close(o, d);
    return local.ok() ? SyncLog() : local;
  }
  bool IsSyncThreadSafe() const override { return true; }

 private:
  IOStatus SyncLog() {
    return Guard([&] { mirror_->Sync(); });
  }

  // RocksDB syncs its manifest before it hands out a new column family, or confirms a drop or an ingestion.
  IOStatus AfterSync(const IOStatus& local) {
    if (!local.ok()) return local;
    return Guard([&] {
      Path current = mirror_->directory() / "CURRENT";
      if (std::exchange(families_due_, false) && std::filesystem::exists(current)) mirror_->Families();
      if (ingestions_->due && FirstWord(current) == name_ && ingestions_->due.exchange(false)) mirror_->Ingested();
    });
  }

  const std::shared_ptr<Mirror> mirror_;
  const std::shared_ptr<Ingestions> ingestions_;
  const std::string name_;
  const uint64_t wal_;
  uint64_t size_ = 0;
  Fingerprint fingerprint_;
  bool families_due_ = false;
};

class LogFileSystem : public FileSystemWrapper {
 public:
  explicit LogFileSystem(const std::string& uri) : FileSystemWrapper(FileSystem::Default()), log_(uri) {}
  const char* Name() const override { return "btrlog"; }

  IOStatus LockFile(const std::string& name, const IOOptions& o, FileLock** lock, IODebugContext* d) override {
    IOStatus s = target()->LockFile(name, o, lock, d);
    std::lock_guard guard(mutex_);
    if (s.ok()) unopened_[Path(name).parent_path()] = *lock;
    return s;
  }

  IOStatus FileExists(const std::string& name, const IOOptions& o, IODebugContext* d) override {
    IOStatus s;
    if (name.ends_with("/CURRENT")) s = OpenBeside(name);
    if (!s.ok()) return s;
    return target()->FileExists(name, o, d);
  }

  IOStatus UnlockFile(FileLock* lock, const IOOptions& o, IODebugContext* d) override {
    Forget(lock);
    if (lock == open_) {
      Attach(nullptr);
      open_ = nullptr;
    }
    return target()->UnlockFile(lock, o, d);
  }

  FileOptions OptimizeForManifestRead(const FileOptions& o) const override {
    return ForReplay(target()->OptimizeForManifestRead(o));
  }
  FileOptions OptimizeForLogRead(const FileOptions& o) const override {
    return ForReplay(target()->OptimizeForLogRead(o));
  }

  // An open for reading takes no lock, and begins with the manifest. A checkpoint or a backup reads the last WAL.
  IOStatus NewSequentialFile(const std::string& name, const FileOptions& o, std::unique_ptr<FSSequentialFile>* file,
                             IODebugContext* d) override {
    if (Unopened(name)) return SkipsLog();
    IOStatus s;
    bool replays = o.io_options.property_bag.contains(kReplays);
    if (replays && IsManifest(name) && !MirrorOf(name)) s = Guard([&] { views_.Begin(Path(name).parent_path()); });
    auto view = replays && !MirrorOf(name) ? views_.WithWal(name) : nullptr;
    if (view) return Guard([&] { *file = view->Open(WalNumber(name)); });
    if (auto mirror = WalNumber(name) ? MirrorOf(name) : nullptr) s = Guard([&] { mirror->Sync(); });
    ingestions_->NoteRead();
    return s.ok() ? target()->NewSequentialFile(name, o, file, d) : s;
  }

  // A secondary instance lists its directory each time that it catches up.
  IOStatus GetChildren(const std::string& directory, const IOOptions& o, std::vector<std::string>* names,
                       IODebugContext* d) override {
    IOStatus s = target()->GetChildren(directory, o, names, d);
    auto view = s.ok() ? views_.Of(directory) : nullptr;
    return view && !MirrorOf(Path(directory) / "CURRENT") ? Guard([&] { view->List(names); }) : s;
  }

  IOStatus GetFileSize(const std::string& name, const IOOptions& o, uint64_t* size, IODebugContext* d) override {
    auto view = WalNumber(name) && !MirrorOf(name) ? views_.WithWal(name) : nullptr;
    return view ? Guard([&] { *size = view->Size(WalNumber(name)); }) : target()->GetFileSize(name, o, size, d);
  }

  IOStatus NewWritableFile(const std::string& name, const FileOptions& o, Writable* file, IODebugContext* d) override {
    if (Unopened(name)) return SkipsLog();
    if (name.ends_with("/CURRENT") && Guards(name)) return Unlogged("NewWritableFile of " + name);
    uint64_t wal = WalNumber(name);
    auto mirror = wal || IsManifest(name) ? MirrorOf(name) : nullptr;
    // The first WAL is the database's. Later ones in other directories are copies for checkpoints.
    if (wal && open_ && !has_wal_.exchange(true) && !mirror) return IOStatus::NotSupported("btrlog: unset wal_dir");
    if (IsOwnTable(name)) ingestions_->NoteCreation(name);
    IOStatus s = NoteTable(name);
    if (mirror && wal) s = Guard([&] { mirror->Create(wal); });
    if (s.ok()) s = target()->NewWritableFile(name, o, file, d);
    if (s.ok() && mirror) *file = std::make_unique<MirroredFile>(std::move(*file), mirror, ingestions_, name);
    return s;
  }

  // Recovery reopens its last WAL only to free reserved space, and a restored WAL has none.
  IOStatus ReopenWritableFile(const std::string& name, const FileOptions& o, Writable* file,
                              IODebugContext* d) override {
    IOStatus s = Admit("ReopenWritableFile", name);
    if (!s.ok()) return s;
    return target()->ReopenWritableFile(name, o, file, d);
  }

  IOStatus NewRandomRWFile(const std::string& name, const FileOptions& o, std::unique_ptr<FSRandomRWFile>* file,
                           IODebugContext* d) override {
    IOStatus s = Admit("NewRandomRWFile", name);
    if (!s.ok()) return s;
    return target()->NewRandomRWFile(name, o, file, d);
  }

  IOStatus NewMemoryMappedFileBuffer(const std::string& name, std::unique_ptr<MemoryMappedFileBuffer>* map) override {
    IOStatus s = Admit("NewMemoryMappedFileBuffer", name);
    if (!s.ok()) return s;
    return target()->NewMemoryMappedFileBuffer(name, map);
  }

  IOStatus NewLogger(const std::string& name, const IOOptions& o, std::shared_ptr<Logger>* logger,
                     IODebugContext* d) override {
    IOStatus s = Admit("NewLogger", name);
    if (!s.ok()) return s;
    return target()->NewLogger(name, o, logger, d);
  }

  IOStatus Truncate(const std::string& name, size_t size, const IOOptions& o, IODebugContext* d) override {
    IOStatus s = Admit("Truncate", name);
    if (!s.ok()) return s;
    return target()->Truncate(name, size, o, d);
  }

  // A checkpoint links the WALs before the last.
  IOStatus LinkFile(const std::string& from, const std::string& to, const IOOptions& o, IODebugContext* d) override {
    IOStatus s = Admit("LinkFile", to);
    if (auto mirror = s.ok() && WalNumber(from) ? MirrorOf(from) : nullptr) s = Guard([&] { mirror->Sync(); });
    if (!s.ok()) return s;
    if (IsOwnTable(to)) ingestions_->NoteLink(to);
    return target()->LinkFile(from, to, o, d);
  }

  IOStatus ReuseWritableFile(const std::string& name, const std::string& old, const FileOptions& o, Writable* file,
                             IODebugContext* d) override {
    IOStatus s = DeleteFile(old, o.io_options, d);
    if (!s.ok()) return s;
    return NewWritableFile(name, o, file, d);
  }

  IOStatus DeleteFile(const std::string& name, const IOOptions& o, IODebugContext* d) override {
    IOStatus s;
    if (log_.destroy) s = OpenBeside(name);
    if (s.ok() && views_.WithWal(name) && target()->FileExists(name, o, d).IsNotFound()) return s;
    if (s.ok()) s = target()->DeleteFile(name, o, d);
    if (s.ok() && name.ends_with("/CURRENT")) s = Guard([&] { Unmark(Path(name).parent_path()); });
    auto mirror = MirrorOf(name);
    if (!s.ok() || !mirror) return s;
    ingestions_->Drop(name);
    return Guard([&] { name.ends_with("/CURRENT") ? mirror->Destroy() : mirror->Forget(WalNumber(name)); });
  }

  // A new manifest counts only once CURRENT names it.
  IOStatus RenameFile(const std::string& from, const std::string& to, const IOOptions& o, IODebugContext* d) override {
    if (IsManifest(from) && Unopened(from)) return SkipsLog();
    bool switches = to.ends_with("/CURRENT");
    IOStatus s;
    if (!switches) s = Admit("RenameFile", to);
    if (s.ok()) s = target()->RenameFile(from, to, o, d);
    auto mirror = MirrorOf(switches ? to : from);
    if (!s.ok() || !mirror) return s;
    if (!switches) return Guard([&] { mirror->Forget(WalNumber(from)); });
    return Guard([&] {
      mirror->Families();
      if (ingestions_->due.exchange(false)) mirror->Ingested();
    });
  }

 private:
  // Tells whether the log must know of every change to a file.
  bool Guards(const Path& file) {
    bool logged = WalNumber(file) != 0 || IsManifest(file) || file.filename() == "CURRENT";
    return logged && (Unopened(file) || MirrorOf(file));
  }

  // Precedes each call that writes a file in a way that the log cannot follow.
  IOStatus Admit(const std::string& call, const std::string& name) {
    if (Guards(name)) return Unlogged(call + " of " + name);
    return NoteTable(name);
  }

  // Returns the lock of the file's directory, if that is locked but has no mirror.
  FileLock* Unopened(const Path& file) {
    std::lock_guard guard(mutex_);
    auto found = unopened_.find(file.parent_path());
    return found == unopened_.end() ? nullptr : found->second;
  }

  void Forget(FileLock* lock) {
    std::lock_guard guard(mutex_);
    std::erase_if(unopened_, [&](const auto& entry) { return entry.second == lock; });
  }

  // Gives the file's directory the mirror, if it is locked.
  IOStatus OpenBeside(const Path& file) {
    FileLock *lock = Unopened(file), *none = nullptr;
    if (!lock) return IOStatus::OK();
    if (!open_.compare_exchange_strong(none, lock)) {
      return IOStatus::IOError("btrlog: each open database needs a log of its own");
    }
    has_wal_ = has_table_ = false;
    ingestions_->Clear();
    IOStatus s = Guard([&] {
      Attach(std::make_shared<Mirror>(log_, std::filesystem::canonical(file.parent_path())));
      Forget(lock);
      views_.End(file.parent_path());
    });
    if (!s.ok()) open_ = nullptr;
    return s;
  }

  void Attach(std::shared_ptr<Mirror> mirror) {
    std::lock_guard lock(mutex_);
    mirror_.swap(mirror);
  }

  std::shared_ptr<Mirror> Attached() {
    std::lock_guard lock(mutex_);
    return mirror_;
  }

  // Ingestion and writes without a WAL fill a database too. With db_paths, its tables are in other directories.
  IOStatus NoteTable(const std::string& name) {
    auto mirror = !has_table_ && name.ends_with(".sst") ? Attached() : nullptr;
    if (!mirror) return IOStatus::OK();
    return Guard([&] {
      mirror->Occupy();
      has_table_ = true;
    });
  }

  // With db_paths there are no checkpoints, so only one directory counts.
  bool IsOwnTable(const Path& file) { return file.extension() == ".sst" && MirrorOf(file); }

  // Returns null unless the file is in the open database's directory.
  std::shared_ptr<Mirror> MirrorOf(const Path& file) {
    auto mirror = Attached();
    std::error_code missing;
    return mirror && std::filesystem::equivalent(file.parent_path(), mirror->directory(), missing) ? mirror : nullptr;
  }

  const Target log_;
  Views views_{log_};
  const std::shared_ptr<Ingestions> ingestions_ = std::make_shared<Ingestions>();
  std::atomic<FileLock*> open_ = nullptr;  // of the directory that has the mirror
  std::atomic<bool> has_wal_ = false, has_table_ = false;
  std::mutex mutex_;
  std::map<Path, FileLock*> unopened_;
  std::shared_ptr<Mirror> mirror_;
};

[[maybe_unused]] const auto& kRegistered =
    ObjectLibrary::Default() -> AddFactory<FileSystem>(
        ObjectLibrary::PatternEntry("btrlog", false).AddSeparator("://"),
        [](const std::string& uri, std::unique_ptr<FileSystem>* result, std::string* message) {
          IOStatus s = Guard([&] { *result = std::make_unique<LogFileSystem>(uri); });
          if (!s.ok()) *message = s.ToString();
          return result->get();
        });

}  // namespace

rocksdb::Status NewFileSystem(const std::string& uri, std::shared_ptr<rocksdb::FileSystem>* result) {
  return Guard([&] { *result = std::make_shared<LogFileSystem>(uri); });
}

rocksdb::Status Trim(const std::string& uri, const std::string& checkpoint_directory) {
  return Trim(uri, checkpoint_directory, [](const std::string&) {});
}

rocksdb::Status Trim(const std::string& uri, const std::string& checkpoint_directory, const Progress& progress) {
  return Guard([&] { Target(uri).Trim(checkpoint_directory, progress); });
}

}  // namespace btrlog_rocksdb

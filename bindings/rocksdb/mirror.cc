#include "mirror.h"

#include <fcntl.h>
#include <rocksdb/db.h>
#include <strings.h>
#include <sys/file.h>
#include <unistd.h>

#include <cerrno>
#include <charconv>
#include <fstream>
#include <random>
#include <set>

#include "history.h"

namespace btrlog_rocksdb {
namespace {

namespace fs = std::filesystem;
using btrlog::detail::split;

// Reads a boolean as docs/OPERATIONS.md describes it. An option that is absent or empty is false.
bool ReadFlag(const std::string& name, const std::string& text) {
  const char* spaces = " \t\r\n";
  size_t first = text.find_first_not_of(spaces);
  if (first == std::string::npos) return false;
  std::string word = text.substr(first, text.find_last_not_of(spaces) + 1 - first);

  for (const char* yes : {"true", "t", "yes", "y", "on", "1"}) {
    if (strcasecmp(word.c_str(), yes) == 0) return true;
  }
  for (const char* no : {"false", "f", "no", "n", "off", "0"}) {
    if (strcasecmp(word.c_str(), no) == 0) return false;
  }
  throw std::runtime_error("option " + name + " is \"" + text + "\", but must be true or false");
}

// Runs an operation with one option set to true, and returns its number.
uint64_t CallWith(const char* option, btrlog_op op) {
  const char* options[] = {option, "true", nullptr};
  op.options = options;
  op.timeout = BTRLOG_DEFAULT;
  return btrlog::detail::get<btrlog_result>(btrlog_call, &op).number;
}

// This file is in a directory that has been opened for writing, and never in a checkpoint. It begins with
// the log's ID, and its second line is the directory's token.
constexpr const char* kOpened = "BTRLOG";

void Check(const std::ios& stream, const Path& file) {
  if (!stream) throw std::system_error(errno, std::generic_category(), file);
}

void Check(const rocksdb::Status& status) {
  if (!status.ok()) throw std::runtime_error(status.ToString());
}

// Held while WALs are replaced or compared. RocksDB's own lock will not do, because an open for reading must not fail a writer.
class DirectoryLock {
 public:
  explicit DirectoryLock(const Path& directory) : fd_(open(directory.c_str(), O_RDONLY | O_CLOEXEC)) {
    while (fd_ < 0 || flock(fd_, LOCK_EX) != 0) {
      int cause = errno;
      if (fd_ >= 0 && cause == EINTR) continue;
      if (fd_ >= 0) close(fd_);
      throw std::system_error(cause, std::generic_category(), "cannot lock " + directory.string());
    }
  }
  DirectoryLock(const DirectoryLock&) = delete;
  ~DirectoryLock() {
    flock(fd_, LOCK_UN);  // a forked child may share the descriptor
    close(fd_);
  }

 private:
  const int fd_;
};

// Returns "" for a checkpoint, and for a directory that only release 0.6.0 has opened.
std::string TokenOf(const Path& directory) {
  std::ifstream in(directory / kOpened);
  std::string line;
  std::string token;
  std::getline(in, line);
  in >> token;
  return token;
}

std::string NewToken() {
  std::random_device random;
  return std::to_string(random()) + "-" + std::to_string(random());
}

std::map<uint64_t, Path> WalsOf(const Path& directory) {
  std::map<uint64_t, Path> wals;
  for (const auto& file : fs::directory_iterator(directory)) wals[WalNumber(file)] = file;
  wals.erase(0);
  return wals;
}

// Calls use with the pieces of a range of a file.
template <class Use>
void ReadFrom(const Path& file, uint64_t offset, uint64_t size, Use use) {
  std::ifstream in(file, std::ios::binary);
  in.seekg(static_cast<std::streamoff>(offset));
  for (std::string block; size > 0; size -= block.size()) {
    block.resize(std::min<uint64_t>(size, kBlockBytes));
    Check(in.read(block.data(), static_cast<std::streamsize>(block.size())), file);
    use(block);
  }
}

std::optional<Fingerprint> FingerprintOf(const Path& directory) {
  std::string name = FirstWord(directory / "CURRENT");
  if (name.empty()) return std::nullopt;
  Fingerprint result;
  ReadFrom(directory / name, 0, WholeRecords(directory / name), [&](const std::string& block) { result.Add(block); });
  return result;
}

std::set<std::string> FamiliesOf(const Path& directory) {
  std::vector<std::string> names;
  Check(rocksdb::DB::ListColumnFamilies({}, directory, &names));
  return {names.begin(), names.end()};
}

bool HasLog(const Target& target) {
  try {
    target.client->info(target.log);
    return true;
  } catch (const btrlog::Error& e) {
    if (e.code() != BTRLOG_NOT_FOUND) throw;
    return false;
  }
}

// Only an adoption creates a log. Otherwise a mistyped name would give an empty database.
void PrepareLog(const Target& target, const Path& directory) {
  if (!HasLog(target)) {
    std::string missing = "there is no log " + target.log + "; check the name and the nodes; ";
    if (!fs::exists(directory / "CURRENT")) {
      throw std::runtime_error(missing + "for a new database, run: btrlog log create --kind rocksdb " + target.log);
    }
    if (!target.adopt) throw std::runtime_error(missing + "to move this database into a new log, add ?adopt:true");
    target.client->create(target.log);
  }
  std::string refusal = target.client->info(target.log)["retention_refusal"];
  if (!refusal.empty()) throw std::runtime_error(refusal);
}

void SyncFile(const Path& file) {
  int fd = open(file.c_str(), O_RDONLY | O_CLOEXEC);
  bool synced = fd >= 0 && (fsync(fd) == 0 || errno == EINVAL || errno == EROFS);  // a read-only mount may refuse
  int cause = errno;
  if (fd >= 0) close(fd);
  if (!synced) throw std::system_error(cause, std::generic_category(), "cannot sync " + file.string());
}

// A copy of a checkpoint may still be in the page cache.
void SyncDirectory(const Path& directory) {
  for (const auto& file : fs::directory_iterator(directory)) {
    if (file.is_regular_file()) SyncFile(file);
  }
  SyncFile(directory);
  SyncFile(directory / "..");
}

// What the log says about a directory.
class Survey {
 public:
  Survey(const Target& target, const Path& directory)
      : fingerprint(FingerprintOf(directory)),
        target_(target),
        directory_(directory),
        owner_(FirstWord(directory / kOpened)),
        history_(*target.client, target.log),
        next_(history_.oldest()),
        begun_(next_ > 1),
        has_data_(next_ > 1) {
    if (!target.adopt) CheckOwner();
  }

  const History& history() const { return history_; }
  std::string LogId() const { return history_.reader().state()["id"]; }
  btrlog::Lsn Tail() const { return history_.reader().tail(); }
  btrlog::Lsn TailBeforeTakeover() const {
    btrlog_op op{};
    op.code = BTRLOG_OP_TAIL;
    op.handle = history_.reader().handle();
    return CallWith("before_takeover", op);
  }

  // Reads on to an LSN, and throws if the directory cannot be opened.
  void ReadTo(btrlog::Lsn end) {
    if (next_ <= end) {
      history_.Scan(next_, end, [&](const btrlog::Record& record) {
        Note(Entry::Of(record), record.lsn);
        return true;
      });
      next_ = end + 1;
      if (needed && (HasOtherOwner() || !WalsAgree())) needed = 0;
    }
    std::string where = directory_.string();
    std::string log = "the log " + target_.log;
    bool vacant = !has_data_ || destroyed_;
    if (!fingerprint && !vacant) {
      throw std::runtime_error(log + " holds a database; copy one of its checkpoints to " + where +
                               ", or use a new log");
    }
    if (!vacant) CheckOwner();
    if (fingerprint && !needed && !vacant && history_.HasLossFrom(1)) {
      throw std::runtime_error(where + " may have writes that " + log + " has lost; restore a checkpoint from before " +
                               "the loss, or keep them by moving it into a new log with ?adopt:true");
    }
    if (fingerprint && !needed && !(vacant && target_.adopt)) {
      throw std::runtime_error(
          where + " is too old for " + log + ", is from another database, or was opened without the plugin; " +
          (vacant ? "to move it into this empty log, add ?adopt:true" : "restore a newer checkpoint"));
    }
    if (needed && !new_family_.empty() && !target_.allow_gap) {
      throw std::runtime_error(where + " is too old: it lacks the column family " + new_family_ +
                               "; restore a newer checkpoint, or add ?allow_gap:true to lose that family");
    }
    if (needed && !dropped_family_.empty() && !target_.allow_gap) {
      throw std::runtime_error(where + " is too old: it has the dropped column family " + dropped_family_ +
                               "; restore a newer checkpoint, or add ?allow_gap:true to open it with that family");
    }
    if (needed && lacks_ingestion_ && !target_.allow_gap) {
      throw std::runtime_error(where + " is too old: it lacks the files that were ingested at LSN " +
                               std::to_string(lacks_ingestion_) + "; restore a checkpoint that was taken after that " +
                               "ingestion, or add ?allow_gap:true to get all writes but those files");
    }
  }

  // Throws if another directory has written to the log since this one did (rule 7).
  void CheckHost() const {
    if (!needed || target_.adopt || owner_.empty() || host_.empty() || host_ == TokenOf(directory_)) return;
    throw std::runtime_error("another host has opened the database since " + directory_.string() + " was last used, " +
                             "and this open would fence it; to move the database here, restore the newest " +
                             "checkpoint; if this directory is all that is left, open it once with ?adopt:true");
  }

  // Writes the WALs that the directory needs, and returns where each begins.
  std::map<uint64_t, btrlog::Lsn> Restore() const {
    std::map<uint64_t, btrlog::Lsn> starts;
    std::ofstream out;
    uint64_t open = 0;
    auto close = [&] {
      if (open != 0) out.close();
      Check(out, Name(open, ".restoring"));
    };
    history_.Scan(needed, next_ - 1, [&](const btrlog::Record& record) {
      Entry e = Entry::Of(record);
      bool creates = e.kind == Kind::kCreate;
      if (creates) starts[e.number] = record.lsn;
      if (!creates && (e.kind != Kind::kData || !starts.contains(e.number))) return true;
      if (creates || open != e.number) {
        close();
        open = e.number;
        out.open(Name(open, ".restoring"), std::ios::binary | (creates ? std::ios::trunc : std::ios::app));
        if (out) fs::permissions(Name(open, ".restoring"), fs::perms::owner_read | fs::perms::owner_write);
      }
      Check(out << e.body, Name(open, ".restoring"));
      return true;
    });
    close();
    for (const auto& start : starts) {
      // RocksDB may silently ignore all WALs behind a torn record. The rename spares a checkpoint's hard links.
      Path file = Name(start.first, ".restoring");
      fs::resize_file(file, WholeRecords(file));
      fs::rename(file, Name(start.first, ".log"));
    }
    return starts;
  }

  const std::optional<Fingerprint> fingerprint;
  btrlog::Lsn needed = 0;  // 0 unless the log has the directory's state
  btrlog::Lsn proven = 0;  // the last record without which the directory would be refused

 private:
  Path Name(uint64_t wal, const char* suffix) const { return (directory_ / WalName(wal)).replace_extension(suffix); }

  bool HasOtherOwner() const { return fingerprint && !owner_.empty() && owner_ != LogId(); }

  void CheckOwner() const {
    if (!HasOtherOwner()) return;
    throw std::runtime_error(directory_.string() + " belongs to another log than " + target_.log + ", with the ID " +
                             owner_ + "; correct the URI, or move the database into a new log with ?adopt:true");
  }

  // Tells whether Restore would destroy nothing. Only a former host may have more than the log: its unsynced writes.
  // After a loss they may have been synced, and the directory is then their only copy.
  bool WalsAgree() {
    struct Unread {
      std::ifstream in;
      uint64_t bytes;
    };
    std::map<uint64_t, Unread> wals;
    for (const auto& [wal, file] : WalsOf(directory_)) {
      if (uint64_t bytes = WholeRecords(file)) wals[wal] = {std::ifstream(file, std::ios::binary), bytes};
    }
    bool first = true;
    bool agree = true;
    history_.Scan(needed, next_ - 1, [&](const btrlog::Record& record) {
      if (wals.empty()) return false;
      proven = std::max(proven, record.lsn);
      Entry e = Entry::Of(record);
      // Tables have all that is in older WALs.
      if (e.kind == Kind::kCreate && first) {
        first = false;
        wals.erase(wals.begin(), wals.lower_bound(e.number));
      }
      if (e.kind != Kind::kData || first || !wals.contains(e.number)) return true;
      Unread& wal = wals[e.number];
      std::string local(std::min<uint64_t>(wal.bytes, e.body.size()), 0);
      Check(wal.in.read(local.data(), static_cast<std::streamsize>(local.size())), Name(e.number, ".log"));
      auto same = [](char ours, char logged) { return ours == logged || ours == 0; };  // a power failure leaves zeros
      agree = e.body.starts_with(local) || std::equal(local.begin(), local.end(), e.body.begin(), same);
      wal.bytes -= local.size();
      if (wal.bytes == 0) wals.erase(e.number);
      return agree;
    });
    return agree && (wals.empty() || (!owner_.empty() && !history_.HasLossFrom(needed)));
  }

  // Takes the next record of the log into account.
  void Note(const Entry& e, btrlog::Lsn lsn) {
    destroyed_ = e.kind == Kind::kDestroy;
    if (e.kind == Kind::kNew) {
      needed = 0;
      begun_ = has_data_ = false;
      new_family_.clear();
      dropped_family_.clear();
      host_.clear();
      lacks_ingestion_ = 0;
    } else if (e.kind == Kind::kData && e.number == 0 && e.body.starts_with(kHost)) {
      host_ = e.body.substr(kHost.size());
    } else if (e.kind == Kind::kData && e.number == 0 && e.body.starts_with(kIngested)) {
      if (needed && fingerprint && e.body.substr(kIngested.size()) != fingerprint->Text()) lacks_ingestion_ = lsn;
    } else if (e.kind == Kind::kData) {
      has_data_ = begun_;  // an adoption that was cut short has no manifest
    } else if (e.kind == Kind::kManifest) {
      begun_ = true;
      if (fingerprint && e.number >= history_.oldest() && e.body == fingerprint->Text()) {
        if (!needed) families_ = FamiliesOf(directory_);
        if (e.number > needed) proven = std::max(proven, lsn);
        needed = std::max(needed, e.number);
      }
    } else if (e.kind == Kind::kFamilies && needed) {
      auto names = split(std::string(e.body), {"\0", 1});
      for (const auto& name : names) {
        if (families_.erase(name) == 0) new_family_ = name;
      }
      if (!families_.empty()) dropped_family_ = *families_.begin();
      families_ = {names.begin(), names.end()};
    }
  }

  const Target& target_;
  const Path directory_;
  const std::string owner_;  // the ID of the directory's log, or "" for a checkpoint
  const History history_;
  btrlog::Lsn next_;
  bool begun_, has_data_, destroyed_ = false;
  std::set<std::string> families_;
  std::string new_family_;      // RocksDB would silently skip its writes
  std::string dropped_family_;  // it would return
  btrlog::Lsn lacks_ingestion_ = 0;
  std::string host_;  // the token of the last directory that has written
};

}  // namespace

uint64_t WalNumber(const Path& file) {
  std::string name = file.filename();
  uint64_t number = 0;
  return std::string_view(std::from_chars(name.data(), name.data() + name.size(), number).ptr) == ".log" ? number : 0;
}

std::string WalName(uint64_t wal) {
  std::string digits = std::to_string(wal);
  return std::string(6 - std::min<size_t>(6, digits.size()), '0') + digits + ".log";
}

uint64_t WholeRecords(const Path& file, uint64_t known) {
  // A fragment's header has a checksum in 4 bytes, the length in 2 and the type in 1. In a recyclable file, the WAL's
  // number follows in 4 more. A record that spans blocks has first and middle fragments before its last.
  uint64_t start = known - known % kBlockBytes;
  uint64_t end = known;
  ReadFrom(file, start, fs::file_size(file) - start, [&](const std::string& block) {
    auto byte = [&](size_t at) -> size_t { return static_cast<unsigned char>(block[at]); };
    for (size_t at = 0; at + 7 <= block.size() && byte(at + 6) != 0;) {
      size_t type = byte(at + 6);
      bool recyclable = (type >= 5 && type <= 8) || (type > 10 && type % 2 == 1);
      at += (recyclable ? 11 : 7) + byte(at + 4) + 256 * byte(at + 5);
      bool continues = type == 2 || type == 3 || type == 6 || type == 7;
      if (at <= block.size() && !continues) end = std::max(end, start + at);
    }
    start += block.size();
  });
  return end;
}

std::string FirstWord(const Path& file) {
  std::string word;
  if (fs::exists(file) && !(std::ifstream(file) >> word)) {
    throw std::runtime_error(file.string() + " is empty or unreadable; check its permissions, or restore a checkpoint");
  }
  return word;
}

void Unmark(const Path& directory) { fs::remove(directory / kOpened); }

// RocksDB takes a URI with an equals sign for a list of its own options, so a colon stands in.
Target::Target(const std::string& uri) {
  size_t start = std::strlen("btrlog://");
  size_t query = std::min(uri.find('?'), uri.size());
  size_t slash = uri.find('/', start);
  if (!uri.starts_with("btrlog://") || slash >= query) throw std::runtime_error("write btrlog://HOST:PORT/LOG");
  log = uri.substr(slash + 1, query - slash - 1);
  btrlog::Options options{{"nodes", uri.substr(start, slash - start)}, {"timeout", "1m"}, {"kind", "rocksdb"}};
  for (const auto& pair : split(uri.substr(std::min(query + 1, uri.size())), "&")) {
    size_t colon = pair.find(':');
    if (colon == std::string::npos) throw std::runtime_error("write the option " + pair + " as NAME:VALUE");
    options[pair.substr(0, colon)] = pair.substr(colon + 1);
  }
  for (auto [name, flag] : {std::pair{"adopt", &adopt}, {"allow_gap", &allow_gap}, {"destroy", &destroy}}) {
    *flag = ReadFlag(name, options[name]);
    options.erase(name);
  }
  client.emplace(options, std::chrono::seconds(10));
}

WalFeed Target::Follow(const Path& directory) const {
  if (!fs::exists(directory / "CURRENT")) return {};  // first, because a new database gets its mark before that file
  DirectoryLock lock(directory);
  if (fs::exists(directory / kOpened) || (adopt && !HasLog(*this))) return {};
  auto survey = std::make_shared<Survey>(*this, directory);
  btrlog::Lsn end = survey->Tail();
  survey->ReadTo(end);
  if (!survey->needed) return {};

  return [survey, directory, end, next = survey->needed, is_first = true](const auto& use) mutable {
    if (!std::exchange(is_first, false)) {
      DirectoryLock lock(directory);
      if (fs::exists(directory / kOpened)) {
        throw std::runtime_error(directory.string() + " has been opened for writing; open this reader again");
      }
      end = survey->Tail();
      survey->ReadTo(end);
    }
    survey->history().Scan(next, end, [&](const btrlog::Record& record) {
      Entry e = Entry::Of(record);
      if (e.kind == Kind::kCreate || e.kind == Kind::kData) use(e);
      next = record.lsn + 1;
      return true;
    });
  };
}

void Target::Trim(const Path& checkpoint, const Progress& progress) const {
  Survey survey(*this, checkpoint);
  if (!survey.fingerprint) throw std::runtime_error(checkpoint.string() + " is not a checkpoint: it has no CURRENT");
  survey.ReadTo(survey.Tail());
  if (survey.needed <= survey.history().oldest()) return;
  // The checkpoint must outlast a power failure, and its records the loss of the nodes (rule 5), before older ones go.
  SyncDirectory(checkpoint);
  survey.history().AwaitArchive(survey.proven, progress);
  btrlog_op op{};
  const std::string id = survey.LogId();
  const char* options[] = {"up_to_holds", "true", "log_id", id.c_str(), nullptr};
  op.code = BTRLOG_OP_TRIM;
  op.options = options;
  op.timeout = BTRLOG_DEFAULT;
  op.handle = client->handle();
  op.text = log.c_str();
  op.number = survey.needed;
  if (btrlog::detail::get<btrlog_result>(btrlog_call, &op).number < survey.needed) {
    progress("a hold keeps some records; trim again when it has moved");
  }
}

Mirror::Mirror(const Target& target, Path directory) : directory_(std::move(directory)) {
  PrepareLog(target, directory_);
  DirectoryLock lock(directory_);
  token_ = TokenOf(directory_);
  if (token_.empty()) token_ = NewToken();
  Survey survey(target, directory_);
  log_id_ = survey.LogId();
  // Read twice: first so that a directory that is refused fences nobody, and then up to the end that the fence fixes.
  std::optional<btrlog::Lsn> tail;
  try {
    tail = survey.TailBeforeTakeover();
  } catch (const btrlog::Error& e) {
    if (e.code() != BTRLOG_UNAVAILABLE) throw;  // if a node is down, only a fence may decide where the log ends
  }
  if (tail) survey.ReadTo(*tail);
  survey.CheckHost();
  writer_ = target.client->open_writer(target.log);
  last_ = writer_.committed();
  survey.ReadTo(last_);
  is_new_ = !survey.needed;
  if (survey.needed) {
    live_ = survey.Restore();
    // If the mark came first, a crash would make a restored checkpoint look like a former host.
    writer_.sync(Append({Kind::kData, 0, std::string(kHost) + token_}));
    Mark();
  } else if (survey.fingerprint) {
    Adopt(*survey.fingerprint);
  }
}

// RocksDB syncs the directory before it accepts a write.
void Mirror::Mark() const {
  Path mark = directory_ / kOpened;
  Path draft = mark.string() + ".new";
  if (FirstWord(mark) == log_id_ && TokenOf(directory_) == token_) return;
  std::string text = log_id_ + " is the ID of this database's log. Open it only through btrlog_rocksdb.\n";
  text += token_ + "\n";
  Check(rocksdb::WriteStringToFile(rocksdb::Env::Default(), text, draft, /*should_sync=*/true));
  fs::rename(draft, mark);
}

// Copies the WALs and the state of an existing database into an empty log.
void Mirror::Adopt(const Fingerprint& fingerprint) {
  for (const auto& wal : WalsOf(directory_)) {
    Create(wal.first);
    ReadFrom(wal.second, 0, WholeRecords(wal.second), [&](const std::string& block) { Write(wal.first, block); });
  }
  Manifest(fingerprint);
  Occupy();
  Sync();
  state_.reset();  // DestroyDB may follow, and would delete WALs that this state needs
}

// Does not wait for the commit. The lock is not held during the append, which may wait for room.
btrlog::Lsn Mirror::Append(const Entry& entry) {
  std::unique_lock lock(mutex_);
  if (failure_) std::rethrow_exception(failure_);
  bool begins = std::exchange(is_new_, false);  // not in the constructor, which DestroyDB may call too
  lock.unlock();
  std::string record;  // not thread_local: a static database may write after those are destroyed
  try {
    if (begins) {
      Mark();
      Append({Kind::kNew});
      Append({Kind::kData, 0, std::string(kHost) + token_});
    }
    entry.Encode(&record);
    btrlog::Lsn lsn = writer_.append(record);
    lock.lock();
    last_ = std::max(last_, lsn);
    return lsn;
  } catch (...) {
    lock.lock();
    failure_ = std::current_exception();
    throw;
  }
}

void Mirror::Sync() {
  std::unique_lock lock(mutex_);
  if (failure_) std::rethrow_exception(failure_);
  btrlog::Lsn last = last_;
  lock.unlock();
  writer_.sync(last);
}

void Mirror::Create(uint64_t wal) {
  {
    // The entry comes first, so that no manifest claims to need only what follows this creation.
    std::lock_guard lock(mutex_);
    if (!live_.empty() && wal <= live_.rbegin()->first) throw std::runtime_error("RocksDB has reused a WAL's number");
    live_[wal] = last_ + 1;
  }
  writer_.sync(Append({Kind::kCreate, wal}));
}

void Mirror::Write(uint64_t wal, std::string_view bytes) {
  constexpr size_t kPiece = 1 << 20;
  for (size_t at = 0; at < bytes.size(); at += kPiece) Append({Kind::kData, wal, bytes.substr(at, kPiece)});
}

// RocksDB deletes a WAL after the manifest's change. That same state now needs less of the log.
void Mirror::Forget(uint64_t wal) {
  std::unique_lock lock(mutex_);
  if (live_.erase(wal) == 0 || !state_) return;
  std::string state = state_->Text();
  btrlog::Lsn needed = Needed();
  lock.unlock();
  Append({Kind::kManifest, needed, state});
}

void Mirror::Manifest(const Fingerprint& fingerprint) {
  std::unique_lock lock(mutex_);
  btrlog::Lsn needed = Needed();
  state_ = fingerprint;
  lock.unlock();
  writer_.sync(Append({Kind::kManifest, needed, fingerprint.Text()}));
}

void Mirror::Families() {
  std::string names;
  for (const auto& name : FamiliesOf(directory_)) names += name + '\0';
  if (names != families_) writer_.sync(Append({Kind::kFamilies, 0, names}));
  families_ = names;
}

void Mirror::Ingested() {
  std::unique_lock lock(mutex_);
  std::string note = std::string(kIngested) + state_.value_or(Fingerprint()).Text();
  lock.unlock();
  writer_.sync(Append({Kind::kData, 0, note}));
}

void Mirror::Occupy() { Append({Kind::kData}); }

void Mirror::Destroy() { writer_.sync(Append({Kind::kDestroy})); }

}  // namespace btrlog_rocksdb

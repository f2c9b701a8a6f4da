#include "mirror.h"

#include <rocksdb/db.h>

#include <cerrno>
#include <charconv>
#include <fstream>
#include <set>

namespace btrlog_rocksdb {
namespace {

namespace fs = std::filesystem;
using btrlog::detail::split;

// This file is in a directory that has been opened for writing, and never in a checkpoint.
constexpr const char* kOpened = "BTRLOG";

void Check(const std::ios& stream, const Path& file) {
  if (!stream) throw std::system_error(errno, std::generic_category(), file);
}

// Calls use with the pieces of a file's first bytes.
template <class Use>
void Read(const Path& file, uint64_t size, Use use) {
  std::ifstream in(file, std::ios::binary);
  for (std::string block; size > 0; size -= block.size()) {
    block.resize(std::min<uint64_t>(size, 32768));  // the block of RocksDB's log format
    Check(in.read(block.data(), static_cast<std::streamsize>(block.size())), file);
    use(block);
  }
}

// Returns the end of the last whole record in a WAL or a manifest.
uint64_t WholeRecords(const Path& file) {
  uint64_t start = 0, end = 0;
  Read(file, fs::file_size(file), [&](const std::string& block) {
    auto byte = [&](size_t at) -> size_t { return static_cast<unsigned char>(block[at]); };
    for (size_t at = 0; at + 7 <= block.size() && byte(at + 6) != 0;) {
      size_t type = byte(at + 6);
      bool recyclable = (type >= 5 && type <= 8) || (type > 10 && type % 2 == 1);
      at += (recyclable ? 11 : 7) + byte(at + 4) + 256 * byte(at + 5);
      bool continues = type == 2 || type == 3 || type == 6 || type == 7;
      if (at <= block.size() && !continues) end = start + at;
    }
    start += block.size();
  });
  return end;
}

std::optional<Fingerprint> FingerprintOf(const Path& directory) {
  if (!fs::exists(directory / "CURRENT")) return std::nullopt;
  std::string name;
  Check(std::ifstream(directory / "CURRENT") >> name, directory / "CURRENT");
  Fingerprint result;
  Read(directory / name, WholeRecords(directory / name), [&](const std::string& block) { result.Add(block); });
  return result;
}

std::set<std::string> FamiliesOf(const Path& directory) {
  std::vector<std::string> names;
  rocksdb::Status status = rocksdb::DB::ListColumnFamilies({}, directory, &names);
  if (!status.ok()) throw std::runtime_error(status.ToString());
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

// What the log says about a directory.
class Survey {
 public:
  Survey(const Target& target, const Path& directory)
      : fingerprint(FingerprintOf(directory)),
        target_(target),
        directory_(directory),
        reader_(target.client->open_reader(target.log)),
        oldest_(std::stoull(target.client->info(target.log)["trim_before"])),
        next_(oldest_),
        begun_(oldest_ > 1),
        has_data_(oldest_ > 1) {}

  btrlog::Lsn Tail() const { return reader_.tail(); }

  // Reads on to an LSN, and throws if the directory cannot be opened.
  void ReadTo(btrlog::Lsn end) {
    if (next_ <= end) {
      for (const auto& record : reader_.scan(next_, end)) Note(Entry::Of(record));
      next_ = end + 1;
    }
    std::string where = directory_.string(), log = "the log " + target_.log;
    bool vacant = !has_data_ || destroyed_;
    if (!fingerprint && !vacant) {
      throw std::runtime_error(log + " holds a database; copy one of its checkpoints to " + where +
                               ", or use a new log");
    }
    if (fingerprint && !needed && !(vacant && target_.adopt)) {
      throw std::runtime_error(
          where + " is too old for " + log + ", is from another database, or was opened without the plugin; " +
          (vacant ? "to move it into this empty log, add ?adopt:true" : "restore a newer checkpoint"));
    }
    if (!new_family_.empty() && !target_.allow_gap) {
      throw std::runtime_error(where + " is too old: it lacks the column family " + new_family_ +
                               "; restore a newer checkpoint, or add ?allow_gap:true to lose that family");
    }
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
    for (const auto& record : reader_.scan(needed, next_ - 1)) {
      Entry e = Entry::Of(record);
      bool creates = e.kind == Kind::kCreate;
      if (creates) starts[e.number] = record.lsn;
      if (!creates && (e.kind != Kind::kData || !starts.contains(e.number))) continue;
      if (creates || open != e.number) {
        close();
        out.open(Name(open = e.number, ".restoring"), std::ios::binary | (creates ? std::ios::trunc : std::ios::app));
      }
      Check(out << e.body, Name(open, ".restoring"));
    }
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

 private:
  Path Name(uint64_t wal, const char* suffix) const {
    std::string digits = std::to_string(wal);
    return directory_ / (std::string(6 - std::min<size_t>(6, digits.size()), '0') + digits + suffix);
  }

  void Note(const Entry& e) {
    destroyed_ = e.kind == Kind::kDestroy;
    if (e.kind == Kind::kNew) {
      needed = 0;
      begun_ = has_data_ = false;
      new_family_.clear();
    } else if (e.kind == Kind::kData) {
      has_data_ = begun_;  // an adoption that was cut short has no manifest
    } else if (e.kind == Kind::kManifest) {
      begun_ = true;
      if (fingerprint && e.number >= oldest_ && e.body == fingerprint->Text()) {
        if (!needed) families_ = FamiliesOf(directory_);
        needed = std::max(needed, e.number);
      }
    } else if (e.kind == Kind::kFamilies && needed) {
      auto names = split(std::string(e.body), {"\0", 1});
      for (const auto& name : names) {
        if (!families_.contains(name)) new_family_ = name;
      }
      families_ = {names.begin(), names.end()};
    }
  }

  const Target& target_;
  const Path directory_;
  btrlog::Reader reader_;
  btrlog::Lsn oldest_, next_;
  bool begun_, has_data_, destroyed_ = false;
  std::set<std::string> families_;
  std::string new_family_;  // RocksDB would silently skip its writes
};

}  // namespace

uint64_t WalNumber(const Path& file) {
  std::string name = file.filename();
  uint64_t number = 0;
  return std::string_view(std::from_chars(name.data(), name.data() + name.size(), number).ptr) == ".log" ? number : 0;
}

// RocksDB takes a URI with an equals sign for a list of its own options, so a colon stands in.
Target::Target(const std::string& uri) {
  size_t start = std::strlen("btrlog://"), query = std::min(uri.find('?'), uri.size()), slash = uri.find('/', start);
  if (!uri.starts_with("btrlog://") || slash >= query) throw std::runtime_error("write btrlog://HOST:PORT/LOG");
  log = uri.substr(slash + 1, query - slash - 1);
  btrlog::Options options{{"nodes", uri.substr(start, slash - start)}, {"timeout", "1m"}};
  for (const auto& pair : split(uri.substr(std::min(query + 1, uri.size())), "&")) {
    size_t colon = pair.find(':');
    if (colon == std::string::npos) throw std::runtime_error("write the option " + pair + " as NAME:VALUE");
    options[pair.substr(0, colon)] = pair.substr(colon + 1);
  }
  for (auto [name, flag] : {std::pair{"adopt", &adopt}, {"allow_gap", &allow_gap}}) {
    *flag = options[name] == "true";
    options.erase(name);
  }
  client.emplace(options, std::chrono::seconds(10));
}

void Target::CatchUp(const Path& directory) const {
  if (fs::exists(directory / kOpened) || !fs::exists(directory / "CURRENT")) return;
  if (adopt && !HasLog(*this)) return;
  Survey survey(*this, directory);
  survey.ReadTo(survey.Tail());
  if (survey.needed) survey.Restore();
}

void Target::Trim(const Path& checkpoint) const {
  Survey survey(*this, checkpoint);
  if (!survey.fingerprint) throw std::runtime_error(checkpoint.string() + " is not a checkpoint: it has no CURRENT");
  survey.ReadTo(survey.Tail());
  if (survey.needed) client->trim(log, survey.needed);
}

Mirror::Mirror(const Target& target, Path directory) : directory_(std::move(directory)) {
  try {
    target.client->info(target.log);
  } catch (const btrlog::Error& e) {
    if (e.code() != BTRLOG_NOT_FOUND) throw;
    if (fs::exists(directory_ / "CURRENT") && !target.adopt) {
      throw std::runtime_error(std::string(e.what()) + "; to move this database into a new log, add ?adopt:true");
    }
    target.client->create(target.log);
  }
  Survey survey(target, directory_);
  std::optional<btrlog::Lsn> tail;
  try {
    tail = survey.Tail();
  } catch (const btrlog::Error& e) {
    if (e.code() != BTRLOG_UNAVAILABLE) throw;  // if a node is down, only a fence may decide where the log ends
  }
  if (tail) survey.ReadTo(*tail);
  writer_ = target.client->open_writer(target.log);
  last_ = writer_.committed();
  survey.ReadTo(last_);
  is_new_ = !survey.needed;
  if (survey.needed) {
    live_ = survey.Restore();
  } else if (survey.fingerprint) {
    Adopt(*survey.fingerprint);
  }
}

void Mirror::Adopt(const Fingerprint& fingerprint) {
  std::map<uint64_t, Path> wals;
  for (const auto& file : fs::directory_iterator(directory_)) wals[WalNumber(file)] = file;
  wals.erase(0);
  for (const auto& wal : wals) {
    Create(wal.first);
    Read(wal.second, WholeRecords(wal.second), [&](const std::string& block) { Write(wal.first, block); });
  }
  Manifest(fingerprint);
  writer_.sync(Append({Kind::kData}));  // of no WAL; from here on, the log is not vacant
  state_.reset();  // DestroyDB may follow, and would delete WALs that this state needs
}

btrlog::Lsn Mirror::Append(const Entry& entry) {
  std::unique_lock lock(mutex_);
  if (failure_) std::rethrow_exception(failure_);
  bool begins = std::exchange(is_new_, false);  // not at the lock, which DestroyDB takes too
  lock.unlock();
  if (begins) Append({Kind::kNew});
  std::string record;  // not thread_local: a static database may write after those are destroyed
  try {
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
  Check(std::ofstream(directory_ / kOpened) << "Open this database only through btrlog_rocksdb.\n", directory_);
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
  writer_.sync(Append({Kind::kFamilies, 0, names}));
}

void Mirror::Destroy() {
  writer_.sync(Append({Kind::kDestroy}));
  fs::remove(directory_ / kOpened);
}

}  // namespace btrlog_rocksdb

#include "view.h"

#include <fcntl.h>
#include <unistd.h>

#include <algorithm>
#include <atomic>
#include <cerrno>

namespace btrlog_rocksdb {
namespace {

namespace fs = std::filesystem;
using rocksdb::IOStatus;

[[noreturn]] void Fail(const std::string& what) {
  throw std::system_error(errno, std::generic_category(), "cannot " + what + " a temporary WAL; check TMPDIR");
}

Path KeyOf(const Path& directory) {
  std::error_code missing;
  return fs::canonical(directory, missing);
}

}  // namespace

// A file without a name. RocksDB may silently ignore all WALs behind a torn record, so readers get only whole ones.
class View::Wal {
 public:
  Wal() {
    std::string name = fs::temp_directory_path() / "btrlog-wal-XXXXXX";
    fd_ = mkostemp(name.data(), O_CLOEXEC);
    if (fd_ < 0) Fail("create");
    unlink(name.c_str());
  }
  Wal(const Wal&) = delete;
  ~Wal() { close(fd_); }

  void Append(std::string_view bytes) {
    while (!bytes.empty()) {
      ssize_t done = write(fd_, bytes.data(), bytes.size());
      if (done < 0 && errno != EINTR) Fail("write");
      bytes.remove_prefix(std::max<ssize_t>(done, 0));
    }
    has_grown_ = true;
  }
  void Publish() {
    if (std::exchange(has_grown_, false)) size_ = WholeRecords("/proc/self/fd/" + std::to_string(fd_), size_);
  }

  int fd() const { return fd_; }
  uint64_t size() const { return size_; }

 private:
  int fd_;
  bool has_grown_ = false;
  std::atomic<uint64_t> size_ = 0;
};

class View::Cursor : public rocksdb::FSSequentialFile {
 public:
  explicit Cursor(std::shared_ptr<Wal> wal) : wal_(std::move(wal)) {}

  IOStatus Read(size_t most, const rocksdb::IOOptions&, rocksdb::Slice* result, char* scratch,
                rocksdb::IODebugContext*) override {
    size_t wanted = std::min<uint64_t>(most, wal_->size() - offset_);
    *result = {};
    if (pread(wal_->fd(), scratch, wanted, static_cast<off_t>(offset_)) != static_cast<ssize_t>(wanted)) {
      return IOStatus::IOError("btrlog: cannot read a temporary WAL");
    }
    offset_ += wanted;
    *result = {scratch, wanted};
    return IOStatus::OK();
  }
  IOStatus Skip(uint64_t bytes) override {
    offset_ += std::min(bytes, wal_->size() - offset_);
    return IOStatus::OK();
  }

 private:
  const std::shared_ptr<Wal> wal_;
  uint64_t offset_ = 0;
};

View::View(WalFeed feed) : feed_(std::move(feed)) { Fetch(); }

// An outage only interrupts the feed, which goes on where it was.
void View::Fetch() {
  if (failure_) std::rethrow_exception(failure_);
  feed_([&](const Entry& e) {
    try {
      auto found = wals_.find(e.number);
      if (e.kind == Kind::kData) {
        if (found != wals_.end()) found->second->Append(e.body);
      } else if (HasCursors() && e.number <= wals_.rbegin()->first) {
        throw std::runtime_error("the log has gone to a new database; open this reader again, on a new checkpoint");
      } else {
        wals_[e.number] = std::make_shared<Wal>();
      }
    } catch (...) {
      failure_ = std::current_exception();
      throw;
    }
  });
  for (const auto& wal : wals_) wal.second->Publish();
}

bool View::HasCursors() const {
  return std::any_of(wals_.begin(), wals_.end(), [](const auto& wal) { return wal.second.use_count() > 1; });
}

bool View::IsInUse() {
  std::lock_guard lock(mutex_);
  return HasCursors();
}

bool View::Has(uint64_t wal) {
  std::lock_guard lock(mutex_);
  return wals_.contains(wal);
}

uint64_t View::Size(uint64_t wal) {
  std::lock_guard lock(mutex_);
  return wals_.at(wal)->size();
}

std::unique_ptr<rocksdb::FSSequentialFile> View::Open(uint64_t wal) {
  std::lock_guard lock(mutex_);
  return std::make_unique<Cursor>(wals_.at(wal));
}

void View::List(std::vector<std::string>* names) {
  std::lock_guard lock(mutex_);
  if (HasCursors()) Fetch();
  std::erase_if(*names, [&](const std::string& name) { return wals_.contains(WalNumber(name)); });
  for (const auto& wal : wals_) names->push_back(WalName(wal.first));
}

void Views::Begin(const Path& directory) {
  if (auto view = Of(directory); view && view->IsInUse()) return;  // the next listing brings it up to date
  WalFeed feed = target_.Follow(directory);
  auto view = feed ? std::make_shared<View>(std::move(feed)) : nullptr;

  // RocksDB does not say when a reader is closed. But this thread's earlier opens have returned.
  const Path key = KeyOf(directory);
  std::lock_guard lock(mutex_);
  std::erase_if(all_, [&](const auto& entry) {
    return (entry.first == key || entry.second.by == std::this_thread::get_id()) && !entry.second.view->IsInUse();
  });
  if (view) all_.try_emplace(key, Opened{view, std::this_thread::get_id()});
}

void Views::End(const Path& directory) {
  auto view = Of(directory);
  std::lock_guard lock(mutex_);
  if (view && !view->IsInUse()) all_.erase(KeyOf(directory));
}

std::shared_ptr<View> Views::Of(const Path& directory) {
  std::lock_guard lock(mutex_);
  auto found = all_.empty() ? all_.end() : all_.find(KeyOf(directory));
  return found == all_.end() ? nullptr : found->second.view;
}

std::shared_ptr<View> Views::WithWal(const Path& file) {
  uint64_t wal = WalNumber(file);
  auto view = wal ? Of(file.parent_path()) : nullptr;
  return view && view->Has(wal) ? view : nullptr;
}

}  // namespace btrlog_rocksdb

#ifndef BTRLOG_ROCKSDB_HISTORY_H
#define BTRLOG_ROCKSDB_HISTORY_H

#include <btrlog.hpp>
#include <thread>

#include "btrlog_rocksdb.h"

namespace btrlog_rocksdb {

// The records of a log, without those ends of it whose loss was accepted. The next host began from what precedes them.
class History {
 public:
  History(const btrlog::Client& client, const std::string& log) : reader_(client.open_reader(log)) {
    btrlog::Fields info = client.info(log);
    oldest_ = std::stoull(info["trim_before"]);
    for (const auto& range : btrlog::detail::split(info["lost_tails"], ",")) {
      lost_[std::stoull(range)] = std::stoull(range.substr(range.find('-') + 1));
    }
  }

  const btrlog::Reader& reader() const { return reader_; }
  btrlog::Lsn oldest() const { return oldest_; }
  bool HasLossFrom(btrlog::Lsn lsn) const { return !lost_.empty() && lost_.rbegin()->second >= lsn; }

  // Calls use with each record, until it returns false.
  template <class Use>
  void Scan(btrlog::Lsn from, btrlog::Lsn to, Use use) const {
    for (const auto& [first, last] : lost_) {
      if (!ScanAll(from, std::min(to, first - 1), use)) return;
      from = std::max(from, last + 1);
    }
    ScanAll(from, to, use);
  }

  void AwaitArchive(btrlog::Lsn lsn, const Progress& progress) const {
    using namespace std::chrono_literals;
    const auto deadline = std::chrono::steady_clock::now() + 10min;
    for (int round = 0;; round++) {
      btrlog::Lsn archived = reader_.archived();
      if (archived >= lsn) return;
      std::string state = "the checkpoint needs LSN " + std::to_string(lsn) + ", and the log is archived up to " +
                          std::to_string(archived);
      if (std::chrono::steady_clock::now() > deadline) {
        throw std::runtime_error(state + "; nothing was trimmed; check the log's flush age and the object store");
      }
      if (round % 50 == 0) progress("waiting for the archive: " + state);
      std::this_thread::sleep_for(200ms);
    }
  }

 private:
  template <class Use>
  bool ScanAll(btrlog::Lsn from, btrlog::Lsn to, Use& use) const {
    if (from > to) return true;
    for (const auto& record : reader_.scan(from, to)) {
      if (!use(record)) return false;
    }
    return true;
  }

  btrlog::Reader reader_;
  btrlog::Lsn oldest_;
  std::map<btrlog::Lsn, btrlog::Lsn> lost_;
};

}  // namespace btrlog_rocksdb
#endif

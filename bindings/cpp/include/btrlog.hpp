// BtrLog for C++17. Each method is the function of the same name in btrlog.h, which has the contracts and the options.
// Failures throw btrlog::Error. Every object keeps its client open. All but Cursor are safe for concurrent use.
#ifndef BTRLOG_HPP
#define BTRLOG_HPP

#include <btrlog.h>

#include <algorithm>
#include <chrono>
#include <map>
#include <memory>
#include <optional>
#include <stdexcept>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

namespace btrlog {

using Lsn = uint64_t;
using Options = std::map<std::string, std::string>;
using Fields = std::map<std::string, std::string>;
// Without a value, the client's option "timeout" applies.
using Timeout = std::optional<std::chrono::nanoseconds>;
inline constexpr std::chrono::nanoseconds no_wait{0};

class Error : public std::runtime_error {
 public:
  explicit Error(const btrlog_error& e) : std::runtime_error(e.message), details_(std::make_shared<btrlog_error>(e)) {}
  btrlog_code code() const noexcept { return static_cast<btrlog_code>(details_->code); }
  // The operation may have taken effect, or may still.
  bool unknown() const noexcept { return details_->unknown != 0; }
  bool retryable() const noexcept { return details_->retryable != 0; }
  const btrlog_error& details() const noexcept { return *details_; }

 private:
  std::shared_ptr<const btrlog_error> details_;
};

namespace detail {

// Calls a function of btrlog.h, whose last argument is the error, and throws that error.
template <class Function, class... Args>
void check(Function function, Args... args) {
  btrlog_error error;
  if (function(args..., &error) != BTRLOG_OK) throw Error(error);
}

// Is like check, for a function whose last argument before the error is its output.
template <class Output = uint64_t, class Function, class... Args>
Output get(Function function, Args... args) {
  Output output{};
  check(function, args..., &output);
  return output;
}

// Copies bytes from the library, and frees them.
inline std::string take(btrlog_bytes bytes) {
  std::unique_ptr<char, void (*)(void*)> owned(bytes.data, btrlog_free);
  return bytes.data ? std::string(bytes.data, bytes.size) : std::string();
}

template <class... Args>
std::string text(Args... args) {
  return take(get<btrlog_bytes>(args...));
}

inline int64_t ns(Timeout t) { return t ? std::max<int64_t>(t->count(), 0) : BTRLOG_DEFAULT; }

// C would see only the part before a zero byte, which may be the name of another log.
inline const char* c_str(const std::string& s) {
  if (s.find('\0') != std::string::npos) throw std::invalid_argument("btrlog: a name or an option has a zero byte");
  return s.c_str();
}

// Returns a btrlog_options, which points into the argument.
inline std::vector<const char*> flat(const Options& options) {
  std::vector<const char*> list;
  for (const auto& option : options) list.insert(list.end(), {c_str(option.first), c_str(option.second)});
  list.push_back(nullptr);
  return list;
}

inline std::vector<std::string> split(const std::string& text, std::string_view end = "\n") {
  std::vector<std::string> parts;
  for (size_t at = 0; at < text.size(); at += parts.back().size() + end.size()) {
    parts.push_back(text.substr(at, text.find(end, at) - at));
  }
  return parts;
}

inline Fields fields(const std::string& text) {
  Fields result;
  for (const auto& line : split(text)) result[line.substr(0, line.find('='))] = line.substr(line.find('=') + 1);
  return result;
}

}  // namespace detail

inline void block_signals() { detail::check(btrlog_block_signals); }

// Owns one handle.
class Handle {
 public:
  explicit Handle(btrlog_handle handle = 0, std::shared_ptr<Handle> client = {})
      : handle_(handle), client_(std::move(client)) {}
  Handle(Handle&& other) noexcept : handle_(std::exchange(other.handle_, 0)), client_(std::move(other.client_)) {}
  Handle& operator=(Handle&& other) noexcept {
    Handle previous(std::move(other));
    std::swap(handle_, previous.handle_);
    std::swap(client_, previous.client_);
    return *this;
  }
  // Waits for a writer's records, and prints how many are left undecided. To get that as an Error, call close.
  ~Handle() {
    if (handle_ != 0) btrlog_close(handle_, BTRLOG_DEFAULT, nullptr);
  }
  void close(Timeout t = {}) { detail::check(btrlog_close, handle_, detail::ns(t)); }
  void cancel() { detail::check(btrlog_cancel, handle_); }
  btrlog_handle handle() const noexcept { return handle_; }

 protected:
  btrlog_handle handle_;
  std::shared_ptr<Handle> client_;
};

class Writer : public Handle {
 public:
  using Handle::Handle;
  Lsn append(std::string_view record, Timeout t = {}) {
    return detail::get(btrlog_append, handle_, record.data(), record.size(), detail::ns(t));
  }
  // Returns nothing if the window is full.
  std::optional<Lsn> try_append(std::string_view record) {
    btrlog_error error;
    Lsn lsn = 0;
    int code = btrlog_append(handle_, record.data(), record.size(), BTRLOG_NO_WAIT, &lsn, &error);
    if (code == BTRLOG_WINDOW_FULL) return std::nullopt;
    if (code != BTRLOG_OK) throw Error(error);
    return lsn;
  }
  Lsn append_at(uint64_t position, std::string_view record, Timeout t = {}) {
    iovec one{const_cast<char*>(record.data()), record.size()};
    return detail::get(btrlog_append_batch, handle_, &one, size_t{1}, &position, detail::ns(t));
  }
  // Returns the last LSN.
  Lsn append_batch(const std::vector<std::string_view>& records, std::optional<uint64_t> position = {},
                   Timeout t = {}) {
    std::vector<iovec> all;
    all.reserve(records.size());
    for (auto record : records) all.push_back({const_cast<char*>(record.data()), record.size()});
    return detail::get(btrlog_append_batch, handle_, all.data(), all.size(), position ? &*position : nullptr,
                       detail::ns(t));
  }
  void sync(Lsn lsn, Timeout t = {}) { detail::check(btrlog_sync, handle_, lsn, detail::ns(t)); }
  Lsn committed() const { return detail::get<btrlog_words>(btrlog_progress, handle_).committed; }
  uint64_t committed_position() const { return detail::get<btrlog_words>(btrlog_progress, handle_).position; }
  void heartbeat() { detail::check(btrlog_heartbeat, handle_); }
  std::string read(Lsn lsn, Timeout t = {}) const { return detail::text(btrlog_read, handle_, lsn, detail::ns(t)); }
  void trim(Lsn before, Timeout t = {}) { detail::check(btrlog_trim, handle_, nullptr, before, detail::ns(t)); }
  void trim_position(uint64_t before, Timeout t = {}) {
    detail::check(btrlog_trim_position, handle_, nullptr, before, detail::ns(t));
  }
  Lsn archived(Timeout t = {}) const { return detail::get(btrlog_archived, handle_, detail::ns(t)); }
  void archive(Lsn lsn, Timeout t = {}) { detail::check(btrlog_archive, handle_, lsn, detail::ns(t)); }
  void reopen(const Options& o, Timeout t = {}) {
    detail::check(btrlog_reopen, handle_, detail::flat(o).data(), detail::ns(t));
  }
  Fields state() const { return detail::fields(detail::text(btrlog_state, handle_)); }
};

struct Record {
  Lsn lsn;
  uint64_t epoch, position;
  std::string_view data;  // valid until the cursor advances
};

// A range that can be traversed once.
class Cursor : public Handle {
 public:
  using Handle::Handle;
  // Returns nothing at the end, and if no record came in time.
  std::optional<Record> next(Timeout t = {}) {
    if (taken_ < count_ && recalls() != recalled_) put_back();
    if (taken_ == count_) fill(t);
    if (taken_ == count_) return std::nullopt;
    const btrlog_record& r = records_[taken_++];
    return Record{r.lsn, r.epoch, r.position, {r.data, r.size}};
  }
  bool ended() const noexcept { return ended_; }

  struct End {};
  struct Iterator {
    Cursor* cursor;
    std::optional<Record> record;
    const Record& operator*() const { return *record; }
    bool operator!=(End) const { return record.has_value(); }
    Iterator& operator++() {
      record.reset();
      while (!record && !cursor->ended()) record = cursor->next();
      return *this;
    }
  };
  Iterator begin() { return ++Iterator{this, {}}; }
  End end() const { return {}; }

 private:
  uint64_t recalls() const noexcept { return __atomic_load_n(recalls_, __ATOMIC_ACQUIRE); }

  // An older library lacks the operation, and recalls nothing.
  const uint64_t* find_recalls() const noexcept {
    static const uint64_t never = 0;
    const btrlog_op op{BTRLOG_OP_RECALLS, handle_, BTRLOG_NO_WAIT, 0, nullptr, nullptr, nullptr, 0};
    btrlog_result result{};
    if (btrlog_call(&op, &result, nullptr) != BTRLOG_OK) return &never;
    return reinterpret_cast<const uint64_t*>(result.number);  // NOLINT(performance-no-int-to-ptr)
  }

  // The rest of the batch may have been destroyed, which the library decides.
  void put_back() {
    const btrlog_op op{BTRLOG_OP_PUT_BACK, handle_, BTRLOG_NO_WAIT, records_[taken_].lsn, nullptr, nullptr, nullptr, 0};
    detail::get<btrlog_result>(btrlog_call, &op);
    count_ = taken_;
  }

  // Overwrites the buffer, and with it the data of all records so far.
  void fill(Timeout t) {
    btrlog_error error;
    taken_ = count_ = 0;
    if (!recalls_) recalls_ = find_recalls();
    recalled_ = recalls();
    for (;;) {
      int code = btrlog_next(handle_, buffer_.data(), buffer_.size(), records_.data(), records_.size(), detail::ns(t),
                             &count_, &error);
      ended_ = code == BTRLOG_END;
      if (code == BTRLOG_OK || ended_) return;
      if (code != BTRLOG_SHORT_BUFFER) throw Error(error);
      buffer_.resize(records_[0].size);  // the library has put the next record's size there
    }
  }

  std::vector<char> buffer_ = std::vector<char>(1 << 16);
  std::vector<btrlog_record> records_ = std::vector<btrlog_record>(256);
  size_t taken_ = 0, count_ = 0;
  const uint64_t* recalls_ = nullptr;
  uint64_t recalled_ = 0;  // as the word was before the batch
  bool ended_ = false;
};

class Reader : public Handle {
 public:
  using Handle::Handle;
  std::string read(Lsn lsn, Timeout t = {}) const { return detail::text(btrlog_read, handle_, lsn, detail::ns(t)); }
  Lsn tail(Timeout t = {}) const { return detail::get(btrlog_tail, handle_, detail::ns(t)); }
  Lsn archived(Timeout t = {}) const { return detail::get(btrlog_archived, handle_, detail::ns(t)); }
  Lsn seek(uint64_t position, Timeout t = {}) const {
    return detail::get(btrlog_seek, handle_, position, detail::ns(t));
  }
  std::chrono::nanoseconds writer_silence(Timeout t = {}) const {
    return std::chrono::nanoseconds(detail::get(btrlog_writer_silence, handle_, detail::ns(t)));
  }
  Cursor scan(Lsn from = 0, Lsn to = 0, btrlog_scan_mode mode = BTRLOG_SCAN) const {
    return Cursor(detail::get(btrlog_scan, handle_, from, to, mode), client_);
  }
  Cursor scan_backward(Lsn from = 0, Lsn to = 0) const { return scan(from, to, BTRLOG_BACKWARD); }
  Cursor follow(Lsn from = 0) const { return scan(from, 0, BTRLOG_FOLLOW); }
  Fields state() const { return detail::fields(detail::text(btrlog_state, handle_)); }
};

// Copies share one connection.
class Client {
 public:
  explicit Client(const Options& o, Timeout t = {})
      : self_(std::make_shared<Handle>(detail::get(btrlog_connect, detail::flat(o).data(), detail::ns(t)))) {}
  Client(std::initializer_list<Options::value_type> o) : Client(Options(o)) {}
  void create(const std::string& log, const Options& o = {}, Timeout t = {}) const {
    detail::check(btrlog_create, handle(), detail::c_str(log), detail::flat(o).data(), detail::ns(t));
  }
  void update(const std::string& log, const Options& o, Timeout t = {}) const {
    detail::check(btrlog_update, handle(), detail::c_str(log), detail::flat(o).data(), detail::ns(t));
  }
  // This is btrlog_delete.
  void remove(const std::string& log, Timeout t = {}) const {
    detail::check(btrlog_delete, handle(), detail::c_str(log), detail::ns(t));
  }
  Fields info(const std::string& log, Timeout t = {}) const {
    return detail::fields(detail::text(btrlog_info, handle(), detail::c_str(log), detail::ns(t)));
  }
  std::vector<std::string> list(const std::string& prefix = "", Timeout t = {}) const {
    return detail::split(detail::text(btrlog_list, handle(), detail::c_str(prefix), detail::ns(t)));
  }
  void trim(const std::string& log, Lsn before, Timeout t = {}) const {
    detail::check(btrlog_trim, handle(), detail::c_str(log), before, detail::ns(t));
  }
  void trim_position(const std::string& log, uint64_t before, Timeout t = {}) const {
    detail::check(btrlog_trim_position, handle(), detail::c_str(log), before, detail::ns(t));
  }
  void set_hold(const std::string& log, const Options& hold, Timeout t = {}) const {
    detail::check(btrlog_set_hold, handle(), detail::c_str(log), detail::flat(hold).data(), detail::ns(t));
  }
  void release_hold(const std::string& log, const Options& hold, Timeout t = {}) const {
    detail::check(btrlog_release_hold, handle(), detail::c_str(log), detail::flat(hold).data(), detail::ns(t));
  }
  void delete_held(const std::string& log, Timeout t = {}) const {
    detail::check(btrlog_delete_held, handle(), detail::c_str(log), detail::ns(t));
  }
  Writer open_writer(const std::string& log, const Options& o = {}, Timeout t = {}) const {
    return Writer(detail::get(btrlog_open_writer, handle(), detail::c_str(log), detail::flat(o).data(), detail::ns(t)),
                  self_);
  }
  Reader open_reader(const std::string& log, const Options& o = {}, Timeout t = {}) const {
    return Reader(detail::get(btrlog_open_reader, handle(), detail::c_str(log), detail::flat(o).data(), detail::ns(t)),
                  self_);
  }
  std::vector<Fields> nodes(Timeout t = {}) const {
    auto texts = detail::split(detail::text(btrlog_nodes, handle(), detail::ns(t)), "\n\n");
    std::vector<Fields> all(texts.size());
    std::transform(texts.begin(), texts.end(), all.begin(), detail::fields);
    return all;
  }
  void update_keys(const std::string& keys) const { detail::check(btrlog_update_keys, handle(), detail::c_str(keys)); }
  std::string metrics() const { return detail::text(btrlog_metrics, handle()); }
  std::vector<std::string> messages() const { return detail::split(detail::text(btrlog_messages, handle())); }
  Fields state() const { return detail::fields(detail::text(btrlog_state, handle())); }
  btrlog_handle handle() const noexcept { return self_ ? self_->handle() : 0; }

 private:
  std::shared_ptr<Handle> self_;
};

struct Event {
  btrlog_event_kind kind;
  uint64_t tag, number;
  btrlog_handle handle;  // if it is not 0, construct its Writer or Reader, and keep the Client alive
  std::string bytes;
  std::optional<Error> error;
};

class Queue : public Handle {
 public:
  Queue() { detail::check(btrlog_queue_new, &handle_, &descriptor_); }
  int descriptor() const noexcept { return descriptor_; }
  template <class Watched>
  void watch(const Watched& object, uint64_t tag) {
    detail::check(btrlog_watch, handle_, object.handle(), tag);
  }
  void submit(const btrlog_op& op, uint64_t tag) { detail::check(btrlog_submit, handle_, &op, tag); }
  std::optional<Event> poll() {
    btrlog_event e;
    if (detail::get<size_t>(btrlog_poll, handle_, &e, size_t{1}) == 0) return std::nullopt;
    std::unique_ptr<btrlog_error, void (*)(void*)> error(e.error, btrlog_free);
    return Event{static_cast<btrlog_event_kind>(e.kind),
                 e.tag,
                 e.result.number,
                 e.result.handle,
                 detail::take(e.result.bytes),
                 error ? std::optional<Error>(*error) : std::nullopt};
  }

 private:
  int descriptor_ = -1;
};

}  // namespace btrlog
#endif

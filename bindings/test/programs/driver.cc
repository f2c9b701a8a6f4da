// Obeys the commands that internal/rig describes, through btrlog.hpp. With an argument, syncs go through a queue.
#include <poll.h>

#include <btrlog.hpp>
#include <iostream>

namespace {

using std::cout;

struct Driver {
  std::string pattern;
  std::vector<std::string> w;
  std::optional<btrlog::Client> client;
  std::optional<btrlog::Queue> queue;
  btrlog::Writer writer;
  btrlog::Reader reader;
  btrlog::Cursor paused;

  uint64_t Number(size_t i) { return std::stoull(w.at(i)); }
  std::chrono::nanoseconds Limit() { return std::chrono::milliseconds(Number(2)); }
  std::string_view Data(size_t i) { return {pattern.data(), Number(i)}; }
  long Checked(std::string_view data) { return pattern.compare(0, data.size(), data) == 0 ? long(data.size()) : -1; }
  btrlog::Options Options(size_t i) {
    btrlog::Options options;
    for (; i < w.size(); i += 2) options[w[i]] = w.at(i + 1);
    return options;
  }
  static void Print(const std::string& line) { cout << line << "\n"; }
  static void Print(const btrlog::Fields& fields) {
    for (const auto& field : fields) Print(field.first + "=" + field.second);
  }
  template <class T>
  static void Print(const std::vector<T>& all) {
    for (const auto& item : all) Print(item);
  }
  void Print(btrlog::Cursor cursor, uint64_t limit) { Take(cursor, limit); }
  void Take(btrlog::Cursor& cursor, uint64_t limit) {
    for (const auto& r : cursor) {
      cout << r.lsn << ":" << r.position << ":" << Checked(r.data) << " ";
      if (--limit == 0) break;
    }
  }
  void Sync() {
    if (!queue) return writer.sync(Number(1), Limit());
    queue->submit({BTRLOG_OP_SYNC, writer.handle(), Limit().count(), Number(1), nullptr, nullptr, nullptr, 0}, 7);
    pollfd ready{queue->descriptor(), POLLIN, 0};
    while (poll(&ready, 1, -1) < 0) continue;
    if (auto error = queue->poll().value().error) throw btrlog::Error(*error);
  }

  void Obey() {
    const std::string& c = w.at(0);
    if (c == "connect") client.emplace(Options(1));
    if (c == "create") client->create(w[1], Options(2));
    if (c == "update") client->update(w[1], Options(2));
    if (c == "delete") client->remove(w[1]);
    if (c == "set-hold") client->set_hold(w[1], Options(2));
    if (c == "release-hold") client->release_hold(w[1], Options(2));
    if (c == "delete-held") client->delete_held(w[1]);
    if (c == "info") Print(client->info(w[1]));
    if (c == "list") Print(client->list(w[1]));
    if (c == "nodes") Print(client->nodes());
    if (c == "metrics") Print(client->metrics());
    if (c == "messages") Print(client->messages());
    if (c == "keys") client->update_keys(w[1]);
    if (c == "trim-position") client->trim_position(w[1], Number(2));
    if (c == "writer") writer = client->open_writer(w[1], Options(2));
    if (c == "reopen") writer.reopen(Options(1));
    if (c == "state") Print(writer.state());
    if (c == "append") cout << writer.append(Data(1), Limit());
    if (c == "batch") cout << writer.append_batch({Data(3), Data(4)}, Number(1), Limit());
    if (c == "sync") Sync();
    if (c == "committed") cout << writer.committed() << " " << writer.committed_position();
    if (c == "heartbeat") writer.heartbeat();
    if (c == "trim") writer.trim(Number(1));
    if (c == "close") writer.close();
    if (c == "reader") reader = client->open_reader(w[1]);
    if (c == "read") cout << Checked(reader.read(Number(1)));
    if (c == "tail") cout << reader.tail();
    if (c == "archived") cout << reader.archived();
    if (c == "archive") writer.archive(Number(1), Limit());
    if (c == "seek") cout << reader.seek(Number(1));
    if (c == "silence") cout << reader.writer_silence().count();
    if (c == "scan") Print(reader.scan(Number(1), Number(2)), UINT64_MAX);
    if (c == "backward") Print(reader.scan_backward(Number(1), Number(2)), UINT64_MAX);
    if (c == "follow") Print(reader.follow(Number(1)), Number(2));
    if (c == "cursor") paused = reader.scan(0, 0, static_cast<btrlog_scan_mode>(Number(1)));
    if (c == "next") Take(paused, Number(1));
  }
};

}  // namespace

int main(int argc, char**) try {
  Driver d;
  for (int i = 0; i <= BTRLOG_MAX_RECORD_BYTES; i++) d.pattern += static_cast<char>(i % 251);
  if (argc > 1) d.queue.emplace();
  for (std::string line; std::getline(std::cin, line); cout << std::endl) {
    try {
      d.w = btrlog::detail::split(line, " ");
      d.Obey();
      cout << "\n=ok";
    } catch (const btrlog::Error& error) {
      const btrlog_error& e = error.details();
      cout << "\n=" << btrlog_code_name(error.code()) << "|" << error.unknown() << "|" << error.retryable() << "|"
           << +e.denied << "|" << e.retry_after_ns << "|" << e.from << "|" << e.to << "|" << e.epoch << "|" << e.op
           << "|" << e.log << "|" << e.missing << "|" << error.what();
    }
  }
} catch (const std::exception& e) {
  std::cerr << e.what() << "\n";
  return 1;
}

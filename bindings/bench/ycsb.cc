// YCSB-A with autonomous commit, as in figure 9 of the BtrLog paper: each worker thread has its own log, and commits
// by itself. The table is in memory, so only the log is measured.
//
//   ycsb THREADS SECONDS btrlog NODES
//   ycsb THREADS SECONDS files DIRECTORY
//
// It prints the transactions per second. With BtrLog, it then rebuilds the table from the logs, and compares.
#include <fcntl.h>
#include <unistd.h>

#include <array>
#include <btrlog.hpp>
#include <cmath>
#include <cstring>
#include <functional>
#include <future>
#include <iostream>
#include <random>

namespace {

constexpr size_t kRows = 100000, kFields = 10;

struct Field {
  uint64_t version;  // orders the updates of different logs
  std::array<char, 100> bytes;
};

struct Update {
  uint32_t row, column;
  Field field;
};

struct Row {
  std::mutex lock;
  std::array<Field, kFields> fields{};
};

using Commit = std::function<void(std::string_view)>;
using Zipf = std::discrete_distribution<size_t>;
using Clock = std::chrono::steady_clock;

// A row stays locked until its update is durable, so no transaction depends on another worker's log.
uint64_t Work(std::vector<Row>& table, Zipf& zipf, int worker, Clock::time_point end, const Commit& commit) {
  std::mt19937_64 random(worker);
  uint64_t done = 0;
  for (; Clock::now() < end; done++) {
    Update u{uint32_t(zipf(random) * 7919 % kRows), uint32_t(random() % kFields), {}};
    std::lock_guard lock(table[u.row].lock);
    auto& fields = table[u.row].fields;
    if (random() % 2 == 0) {
      auto copy = fields;
      asm volatile("" : : "r"(&copy) : "memory");
      continue;
    }
    u.field.version = fields[u.column].version + 1;
    u.field.bytes.fill(static_cast<char>(random()));
    commit({reinterpret_cast<char*>(&u), sizeof u});
    fields[u.column] = u.field;
  }
  return done;
}

// The file is written beforehand and reused in a circle, so that a sync need not change its metadata.
Commit ToFile(const std::string& path) {
  const std::string zeros(8192 * sizeof(Update), 0);
  int fd = open(path.c_str(), O_WRONLY | O_CREAT | O_EXCL, 0600);
  Commit commit = [=, size = zeros.size(), at = size_t{0}](std::string_view r) mutable {
    if (pwrite(fd, r.data(), r.size(), off_t(at)) != ssize_t(r.size()) || fdatasync(fd) != 0) {
      throw std::system_error(errno, std::generic_category(), path);
    }
    at = (at + r.size()) % size;
  };
  commit(zeros);
  unlink(path.c_str());
  return commit;
}

Commit ToLog(const btrlog::Client& client, const std::string& log) {
  client.create(log);
  return [w = std::make_shared<btrlog::Writer>(client.open_writer(log))](auto r) { w->sync(w->append(r)); };
}

void Verify(const btrlog::Client& client, const std::string& prefix, const std::vector<Row>& table) {
  std::vector<Field> rebuilt(kRows * kFields);
  for (const auto& log : client.list(prefix)) {
    for (const auto& record : client.open_reader(log).scan()) {
      Update u{};
      std::memcpy(&u, record.data.data(), sizeof u);
      Field& field = rebuilt.at(u.row * kFields + u.column);
      if (u.field.version > field.version) field = u.field;
    }
    client.remove(log);
  }
  for (size_t i = 0; i < rebuilt.size(); i++) {
    const Field& want = table[i / kFields].fields[i % kFields];
    if (rebuilt[i].version != want.version || rebuilt[i].bytes != want.bytes)
      throw std::runtime_error("an update is lost");
  }
}

}  // namespace

int main(int argc, char** argv) try {
  if (argc != 5) throw std::runtime_error("usage: ycsb THREADS SECONDS (btrlog NODES | files DIRECTORY)");
  const int threads = std::stoi(argv[1]), seconds = std::stoi(argv[2]);
  const std::string prefix = "ycsb-" + std::to_string(std::random_device()()) + "-";
  std::optional<btrlog::Client> client;
  if (std::strcmp(argv[3], "btrlog") == 0) client.emplace(btrlog::Options{{"nodes", argv[4]}});
  std::vector<Commit> commits(threads);
  for (int i = 0; i < threads; i++) {
    std::string name = prefix + std::to_string(i);
    commits[i] = client ? ToLog(*client, name) : ToFile(argv[4] + ("/" + name));
  }
  std::vector<Row> table(kRows);
  std::vector<Zipf> zipf(threads, Zipf(kRows, 0.5, kRows + 0.5, [](double rank) { return std::pow(rank, -0.99); }));
  std::vector<std::future<uint64_t>> workers(threads);
  const auto end = Clock::now() + std::chrono::seconds(seconds);
  for (int i = 0; i < threads; i++) {
    workers[i] = std::async(std::launch::async, [&, i] { return Work(table, zipf[i], i, end, commits[i]); });
  }
  uint64_t done = 0;
  for (auto& worker : workers) done += worker.get();
  commits.clear();
  if (client) Verify(*client, prefix, table);
  std::cout << done / std::max(seconds, 1) << "\n";
} catch (const std::exception& e) {
  std::cerr << "ycsb: " << e.what() << "\n";
  return 1;
}

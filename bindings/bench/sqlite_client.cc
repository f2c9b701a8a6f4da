// The application of the benchmark in bench/sqlite: one connection that commits one row after the other.
//
//   sqlite_client URI EXTENSION WARM_UP_MS LENGTH_MS
//
// It prints the commits a second, without those of the warm-up.
#include <sqlite3.h>

#include <chrono>
#include <iostream>
#include <stdexcept>
#include <string>

namespace {

using std::chrono::milliseconds;
using std::chrono::steady_clock;

constexpr const char* kCreate =
    "PRAGMA journal_mode=WAL; PRAGMA synchronous=FULL; CREATE TABLE items(id INTEGER PRIMARY KEY, body BLOB)";
constexpr const char* kInsert = "INSERT INTO items(body) VALUES(randomblob(100))";

void Check(sqlite3* db, int code) {
  if (code != SQLITE_OK && code != SQLITE_ROW && code != SQLITE_DONE) throw std::runtime_error(sqlite3_errmsg(db));
}

// A prepared statement, so that no measurement includes the parser.
class Statement {
 public:
  Statement(sqlite3* db, const char* sql) { Check(db, sqlite3_prepare_v2(db, sql, -1, &statement_, nullptr)); }
  Statement(const Statement&) = delete;
  Statement& operator=(const Statement&) = delete;
  ~Statement() { sqlite3_finalize(statement_); }

  // Runs the statement as one transaction. Returns SQLITE_ROW if it has a row, SQLITE_DONE if not, or an error.
  int Run() {
    int code = sqlite3_step(statement_);
    sqlite3_reset(statement_);
    return code;
  }

 private:
  sqlite3_stmt* statement_ = nullptr;
};

// Commits for so long, and returns the commits a second.
double Commit(sqlite3* db, milliseconds length) {
  Statement insert(db, kInsert);
  const auto began = steady_clock::now();
  double commits = 0;
  for (; steady_clock::now() - began < length; commits++) Check(db, insert.Run());
  return commits / std::chrono::duration<double>(steady_clock::now() - began).count();
}

void Load(const char* extension) {
  sqlite3* loader = nullptr;
  sqlite3_open(":memory:", &loader);
  sqlite3_enable_load_extension(loader, 1);
  char* message = nullptr;
  if (sqlite3_load_extension(loader, extension, nullptr, &message) != SQLITE_OK) throw std::runtime_error(message);
}

// The extension gives the cause of a failure only to SQLite's error log.
void Log(void*, int, const char* message) { std::cerr << message << '\n'; }

}  // namespace

int main(int argc, char** argv) try {
  if (argc != 5) throw std::runtime_error("usage: sqlite_client URI EXTENSION WARM_UP_MS LENGTH_MS");
  sqlite3_config(SQLITE_CONFIG_LOG, Log, nullptr);
  Load(argv[2]);
  sqlite3* db = nullptr;
  int code = sqlite3_open_v2(argv[1], &db, SQLITE_OPEN_READWRITE | SQLITE_OPEN_CREATE | SQLITE_OPEN_URI, nullptr);
  Check(db, code);
  Check(db, sqlite3_exec(db, kCreate, nullptr, nullptr, nullptr));
  Commit(db, milliseconds(std::stoi(argv[3])));
  std::cout << Commit(db, milliseconds(std::stoi(argv[4]))) << '\n';
  return sqlite3_close(db);
} catch (const std::exception& error) {
  std::cerr << "sqlite_client: " << error.what() << '\n';
  return 1;
}

// short_of_memory NODES scans the log "mixed", and has each growth of the cursor's buffer fail once.
#include <btrlog.hpp>
#include <cstdlib>
#include <iostream>
#include <new>

namespace {

constexpr size_t kFirstBuffer = 1 << 16;
size_t largest_refused = kFirstBuffer;

// Returns the number of calls that have failed.
int Scan(btrlog::Cursor cursor) {
  int failures = 0;
  while (!cursor.ended()) {
    try {
      for (const btrlog::Record& record : cursor) {
        bool intact = record.data.find_first_not_of(static_cast<char>(record.lsn)) == std::string_view::npos;
        std::cout << record.lsn << ':' << (intact ? record.data.size() : 0) << '\n';
      }
    } catch (const std::bad_alloc&) {
      failures++;
    }
  }
  return failures;
}

}  // namespace

void* operator new(size_t size) {
  if (size > largest_refused) {
    largest_refused = size;
    throw std::bad_alloc();
  }
  void* memory = std::malloc(size);
  if (!memory) throw std::bad_alloc();
  return memory;
}
void operator delete(void* memory) noexcept { std::free(memory); }
void operator delete(void* memory, size_t) noexcept { std::free(memory); }

int main(int, char** argv) try {
  btrlog::Client client{{"nodes", argv[1]}, {"timeout", "1m"}};
  int failures = Scan(client.open_reader("mixed").scan());
  if (failures != 4) std::cout << failures << " calls have failed\n";
} catch (const std::exception& e) {
  std::cerr << e.what() << '\n';
  return 1;
}

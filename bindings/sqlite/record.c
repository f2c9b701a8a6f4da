/* The header of a record; database.h has the format. */
#include <stddef.h>
#include <string.h>

#include "database.h"

size_t header_bytes(const Header *header) {
  return memcmp(header->magic, MAGIC_2, sizeof header->magic) == 0 ? sizeof *header : offsetof(Header, time_ns);
}

bool parse_header(const char *record, size_t size, Header *header) {
  *header = (Header){0};
  if (size < sizeof header->magic) return false;
  memcpy(header->magic, record, sizeof header->magic);
  bool is_known = memcmp(record, MAGIC_1, sizeof MAGIC_1) == 0 || memcmp(record, MAGIC_2, sizeof MAGIC_2) == 0;
  if (!is_known || size < header_bytes(header)) return false;
  memcpy(header, record, header_bytes(header));
  return 0 < header->base && header->base <= header->first && header->first <= header->last;
}

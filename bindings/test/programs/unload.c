/* A client outlives dlclose. The arguments are the library and a node. */
#include <btrlog.h>
#include <dlfcn.h>

int main(int argc, char **argv) {
  btrlog_handle client;
  void *library = argc == 3 ? dlopen(argv[1], RTLD_NOW) : NULL;
  if (!library) return 1;
  __typeof__(btrlog_connect) *connect = dlsym(library, "btrlog_connect");
  __typeof__(btrlog_close) *close = dlsym(library, "btrlog_close");
  if (connect((const char *[]){"nodes", argv[2], NULL}, BTRLOG_DEFAULT, &client, NULL) || dlclose(library)) return 2;
  return close(client, BTRLOG_DEFAULT, NULL);
}

/* The gate through which every call enters Go. */
#ifndef BTRLOG_GATE_H
#define BTRLOG_GATE_H

#include <btrlog.h>
#include <signal.h>

/* Starts the runtime if need be, and blocks the host's signals. After a success, call gate_leave. */
int gate_enter(sigset_t *saved, btrlog_error *error);
void gate_leave(const sigset_t *saved);

/* Fills in an error that Go has not seen, and returns its code. */
int gate_refuse(btrlog_error *error, int code, const char *message);

#endif

// Command demo shows a failover with real processes on a real disk. A writer appends a PostgreSQL
// write-ahead log to three log nodes, record by record. The demo kills one node and then the
// writer, and a second writer takes over. Finally, a reader compares every byte with the input and
// checks that no acknowledged record is missing.
//
//	make demo             or:  go run ./demo -bin bin/btrlog
//	make demo SECURE=1    or:  go run ./demo -bin bin/btrlog -secure
//
// On success, the last line is "demo: ok …". In it, p50_us and p99_us are the latency of one synced
// append with a node down, and failover_ms is the time that the second writer needs to open the log
// and commit a record. On failure, the demo prints an error and exits with code 1.
package main

import (
	"context"
	"flag"
	"fmt"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"
)

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "demo: failed:", err)
		os.Exit(1)
	}
}

// run dispatches on the role. The demo starts copies of itself as writer and reader.
func run(args []string) error {
	role := "scenario"
	if len(args) > 0 && (args[0] == "writer" || args[0] == "reader") {
		role, args = args[0], args[1:]
	}
	fs := flag.NewFlagSet("demo "+role, flag.ContinueOnError)
	var o options
	fs.StringVar(&o.bin, "bin", "bin/btrlog", "the btrlog binary (make build)")
	fs.StringVar(&o.dir, "dir", "",
		"working directory, on the disk to be measured (default: a temporary directory in .cache)")
	fs.BoolVar(&o.keep, "keep", false, "keep the directory")
	fs.BoolVar(&o.secure, "secure", false, "run with certificates, tokens and encryption")
	fs.IntVar(&o.single, "single", 2000, "number of final appends that are synced one by one to measure latency")
	fs.DurationVar(&o.timeout, "timeout", 5*time.Minute, "time limit for the whole demo")
	fs.StringVar(&o.store, "store", "", "store URL (roles writer and reader)")
	fs.StringVar(&o.nodes, "nodes", "", "addresses of the nodes, instead of -store (roles writer and reader)")
	fs.StringVar(&o.credentials, "credentials", "", "credentials directory (roles writer and reader)")
	fs.StringVar(&o.log, "log", "pgwal", "name of the log")
	fs.StringVar(&o.acks, "acks", "", "file of acknowledged records (roles writer and reader)")
	if err := fs.Parse(args); err != nil {
		return err
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	ctx, cancel := context.WithTimeoutCause(ctx, o.timeout, fmt.Errorf("the demo took longer than %v", o.timeout))
	defer cancel()
	switch role {
	case "writer":
		return writer(ctx, o)
	case "reader":
		return reader(ctx, o)
	}
	return scenario(ctx, o)
}

type options struct {
	bin, dir, store, log, acks string
	nodes, credentials         string
	keep, secure               bool
	single                     int
	timeout                    time.Duration
	monitor                    *http.Client // reads the status of secure nodes
}

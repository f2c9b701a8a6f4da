// Command region shows a second region on one machine: two clusters, a mirror in each direction, a
// switch, a lost region with a promotion, and a rejoin. It prints each command and its output.
//
//	make demo-region
//
// On success, the last line is "demo-region: ok". On failure, it exits with code 1.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
)

func main() {
	program := flag.String("bin", "bin/btrlog", "the btrlog binary (make build)")
	flag.Parse()
	if err := run(*program); err != nil {
		fmt.Fprintln(os.Stderr, "demo-region: failed:", err)
		os.Exit(1)
	}
	fmt.Println("\ndemo-region: ok")
}

func run(program string) (err error) {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	if program, err = filepath.Abs(program); err != nil {
		return err
	}
	dir, err := os.MkdirTemp("", "btrlog-demo-region-")
	if err != nil {
		return err
	}
	s := &story{terminal: terminal{program: program, dir: dir}}
	err = s.tell(ctx)
	s.close()
	return errors.Join(err, os.RemoveAll(dir))
}

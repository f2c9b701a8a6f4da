package main

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/btrlog/btrlog/bindings/internal/rig"
	"github.com/btrlog/btrlog/lab/rig/process"
)

// commitAlone returns the commits a second of one connection to a new database.
func commitAlone(nodes *process.Group, log string) (rate float64, _ error) {
	syscall.Sync() // The previous block's dirty pages are not this one's cost.
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	addresses := strings.Join(nodes.Addresses(), ",")
	_, err := output(ctx, nodes.Program, "log", "create", "--kind", "sqlite", "--nodes", addresses, log)
	if err != nil {
		return 0, err
	}

	uri := fmt.Sprintf("file:%s?vfs=btrlog&nodes=%s&log=%s", filepath.Join(nodes.Dir, log+".db"), addresses, log)
	text, err := output(ctx, "sqlite_client", uri, rig.Library("btrlog_sqlite.so"),
		fmt.Sprint(warmUp.Milliseconds()), fmt.Sprint(blockLength.Milliseconds()))
	if err != nil {
		return 0, err
	}
	return strconv.ParseFloat(text, 64)
}

// output runs a program, and returns what it has printed.
func output(ctx context.Context, program string, args ...string) (string, error) {
	var complaints strings.Builder
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Env = process.Environ()
	cmd.Stderr = &complaints
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%v: %w: %s", cmd, err, complaints.String())
	}
	return strings.TrimSpace(string(out)), nil
}

// Package lstcmd implements 'btrlog lst'.
package lstcmd

import (
	"context"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog/internal/base/input"
	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/node/datadir"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/lst"
)

const lstLong = `Inspect the files of the storage engine. A store belongs either to a program that embeds
the engine or to one shard of a log node. A node keeps its shards in DIR/shard-0,
DIR/shard-1, and so on, spread over its data directories. Given one of those, a command
lists the stores in all.

The inspection commands never modify the store and take no lock. They work on a live
store, on a copy of the segment files, and on damaged or truncated files. For a live
store, the output reflects a single point in time.`

// Command returns the command 'btrlog lst'.
func Command() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "lst",
		Short: "Inspect or benchmark the storage engine",
		Long:  lstLong,
		Example: `  btrlog lst info ./btrlog-node/shard-0
  btrlog lst verify ./btrlog-node/shard-0 && echo sound`,
	}
	cli.Group(cmd)
	cmd.AddCommand(lstInfoCommand(), lstVerifyCommand(), lstDumpCommand(), lstLocateCommand(), lstStatCommand(),
		lstBenchCommand())
	return cmd
}

// inspect opens the store in dir read-only.
func inspect(dir string) (*lst.Inspection, error) {
	in, err := lst.Inspect(dir, lst.Options{})
	switch {
	case err == nil:
		return in, nil
	case errors.Is(err, lst.ErrNotFound):
		if shards := shardsBelow(dir); len(shards) > 0 {
			return nil, cli.Hint(
				err, "this is the directory of a log node; its stores are "+strings.Join(shards, ", "),
			)
		}
		return nil, cli.Hint(err, "name the directory that holds the files *.lst")
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, syscall.ENOTDIR):
		return nil, cli.Hint(err, "name the directory that holds the files *.lst")
	case errors.Is(err, fs.ErrPermission):
		return nil, cli.Hint(err, "run it as a user who may read the directory and its files")
	}
	return nil, err
}

// shardsBelow lists the stores in a node's directory, and those on the node's other disks.
func shardsBelow(dir string) []string {
	found, _ := filepath.Glob(filepath.Join(dir, "shard-*")) // the pattern is valid
	var out []string
	found = append(found, datadir.Stores(dir)...)
	slices.Sort(found)
	for _, d := range slices.Compact(found) {
		if st, err := os.Stat(d); err == nil && st.IsDir() {
			out = append(out, d)
		}
	}
	return out
}

// viewOf returns a view of the store's index, or an error with advice if the store is damaged.
func viewOf(in *lst.Inspection, dir string) (lst.View, error) {
	v, err := in.View()
	if err != nil {
		return v, damaged(err, dir)
	}
	return v, nil
}

// repairAdvice destroys nothing if the diagnosis is wrong. An older copy of a file would lack
// acknowledged records and the promises that fence old writers.
const repairAdvice = "do not delete the file or replace it with an older copy. A node repairs itself from its " +
	"peers when it starts; other programs open the store with Options.Salvage"

// damaged adds repair advice to a corruption error.
func damaged(err error, dir string) error {
	return cli.Hint(err, fmt.Sprintf("'btrlog lst verify %s' finds all damage; %s", dir, repairAdvice))
}

// streamNames formats stream IDs. In a log node's store, an ID consists of a log ID and a label.
type streamNames struct{ node bool }

// namesOf detects a log node's store by the marker key that the node writes.
func namesOf(v lst.View) streamNames {
	mark, err := v.GetKV([]byte{'i'}, nil)
	return streamNames{node: err == nil && len(mark) == 8}
}

func (n streamNames) of(id lst.StreamID) string {
	if n.node {
		log, label := split(id)
		return fmt.Sprintf("%v/%d", log, label)
	}
	return id.String()
}

func split(id lst.StreamID) (protocol.LogID, protocol.Epoch) {
	return protocol.LogID(binary.BigEndian.Uint64(id[:8])), protocol.Epoch(binary.BigEndian.Uint64(id[8:]))
}

// streamJSON is the JSON form of a stream ID. Log and Label are set only for a log node's store.
type streamJSON struct {
	Stream string `json:"stream"`
	Log    string `json:"log,omitempty"`
	Label  uint64 `json:"label,omitempty"`
}

func (n streamNames) json(id lst.StreamID) streamJSON {
	s := streamJSON{Stream: id.String()}
	if n.node {
		log, label := split(id)
		s.Log, s.Label = log.String(), uint64(label)
	}
	return s
}

// parseStream parses a stream ID, given as 32 hexadecimal digits or as LOG/LABEL.
func parseStream(s string) (id lst.StreamID, err error) {
	s = input.Trim(s)
	if log, label, ok := strings.Cut(s, "/"); ok {
		l, err1 := strconv.ParseUint(log, 16, 64)
		e, err2 := strconv.ParseUint(label, 10, 64)
		if err1 != nil || err2 != nil {
			return id, cli.Usagef("%q is not a stream; write LOG/LABEL with the log's id in hexadecimal, "+
				"such as 00000000000000a1/3", s)
		}
		binary.BigEndian.PutUint64(id[:8], l)
		binary.BigEndian.PutUint64(id[8:], e)
		return id, nil
	}
	raw, err := hex.DecodeString(s)
	if err != nil || len(raw) != len(id) {
		return id,
			cli.Usagef("%q is not a stream; write its 32 hexadecimal digits, or LOG/LABEL for a store of a log node",
				s)
	}
	return lst.StreamID(raw), nil
}

// parseSegment parses a segment number or a segment file name.
func parseSegment(s string) (uint32, error) {
	base, name := strings.CutSuffix(filepath.Base(input.Trim(s)), ".lst")
	n, err := input.Uint(cli.OrElse(name, "0x", "")+base, 32)
	if err != nil || n == 0 {
		return 0, cli.Usagef("%q is not a segment; write its number, or its file name such as 0000000a.lst", s)
	}
	return uint32(n), nil
}

func segmentFile(n uint32) string { return fmt.Sprintf("%08x.lst", n) }

// place formats a location as file:offset.
func place(l lst.Location) string {
	if l.Segment == 0 {
		return "-"
	}
	return fmt.Sprintf("%s:%d", segmentFile(l.Segment), l.Offset)
}

// scanStore reads the whole store, with progress on a terminal.
func scanStore(cmd *cobra.Command, in *lst.Inspection, what string) (*lst.ScanReport, error) {
	return scanShowing(cmd.Context(), in, cli.NewProgress(cmd.ErrOrStderr(), what, in.TotalBytes()))
}

func scanShowing(ctx context.Context, in *lst.Inspection, p *cli.Progress) (*lst.ScanReport, error) {
	defer p.Done()
	rep, err := in.Scan(func(records, bytes int64) error {
		p.Show(records, bytes)
		return ctx.Err()
	})
	return rep, interruptedScan(ctx, err)
}

func interruptedScan(ctx context.Context, err error) error {
	if err != nil && ctx.Err() != nil {
		return errors.New("interrupted before the end; the rest of the store was not checked")
	}
	return err
}

// dirArg requires exactly one argument, the store's directory.
func dirArg(_ *cobra.Command, args []string) error {
	return cli.OneArg("the store's directory")(nil, args)
}

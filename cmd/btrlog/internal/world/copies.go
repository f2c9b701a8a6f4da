package world

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/meta"
)

// This file counts the copies of records by looking at the disks, and so does not believe what the
// nodes report.

// wantCopies tests the logs of a machine that a command has allowed to stop. The running nodes must
// have a write quorum of copies of each record that the bucket lacks.
func (w *world) wantCopies(stopped *machine, c *call) {
	r := stopped.region
	copies := map[uint64]int{}
	for _, m := range r.machines {
		if !m.isBooted() {
			continue
		}
		for serial := range m.payloads() {
			copies[serial]++
		}
	}

	for _, record := range r.bucket.logs() {
		// With memory durability, a copy need not be on a disk.
		if record.Role.Kind != meta.Writable || record.Options.Durability == meta.Memory {
			continue
		}
		if !stopped.countsFor(record) {
			continue
		}
		archived := r.archivedOf(record.Name)
		for _, e := range w.ledger.owed(r, record.ID) {
			if e.lsn > archived && e.at.Before(c.began) && copies[e.serial] < record.Options.Qw {
				w.fail(Truth, "%s has said yes, but LSN %d of %s is not archived, and only %d other nodes have it",
					c.process.name, e.lsn, record.Name, copies[e.serial])
			}
		}
	}
}

// countsFor reports whether a machine is one of a log's nodes, with the disk that it had then. The
// stop of any other takes nothing from that log.
func (m *machine) countsFor(record *meta.LogRecord) bool {
	ctx, cancel := m.region.within(userPatience)
	defer cancel()
	info, _ := m.region.auditor.Info(ctx, record.Name) // a log that has gone has no nodes
	return slices.ContainsFunc(info.Nodes, func(n btrlog.NodeInfo) bool { return n.Name == m.name && !n.Replaced })
}

// payloads returns the serial numbers of those on a machine's disks.
func (m *machine) payloads() map[uint64]bool {
	found := map[uint64]bool{}
	for _, content := range m.segments() {
		for {
			_, rest, hasMore := bytes.Cut(content, []byte(payloadMark))
			if !hasMore || len(rest) < serialBytes {
				break
			}
			found[uint64(binary.BigEndian.Uint32(rest))] = true
			content = rest
		}
	}
	return found
}

// segments returns the content of each file of the storage engine on the machine's disks.
func (m *machine) segments() (contents [][]byte) {
	for i, d := range m.disks {
		shard := filepath.Join(d.dir, fmt.Sprint("shard-", i))
		names, _ := d.mem.List(shard) // the shard may be elsewhere
		for _, name := range names {
			content, err := d.mem.ReadFile(filepath.Join(shard, name))
			if err == nil && strings.HasSuffix(name, ".lst") { // the node may just have removed it
				contents = append(contents, content)
			}
		}
	}
	return contents
}

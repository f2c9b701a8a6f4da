package contested

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/archive/export"
	"github.com/btrlog/btrlog/internal/base/timelimit"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

const (
	// recordsAtOnce bounds the memory of a comparison.
	recordsAtOnce = 4096
	replyBytes    = 1 << 20
	// A peer or the store is given up after this long without progress.
	peerPatience  = 10 * time.Second
	storePatience = time.Minute
)

// Cluster is where the present records of a log are. A client's reader would not do, because it
// may be served the contested records themselves, by a node that has missed the later epoch.
type Cluster struct {
	Self     protocol.Incarnation
	Catalog  *meta.Catalog
	Archive  *archive.Archive
	ReadPeer func(context.Context, protocol.Incarnation, *protocol.Read) (*protocol.ReadReply, protocol.NodeID, error)
	// Concede tells the shard that the log has replaced its records.
	Concede func(*protocol.Recorded)
}

// compareFile returns nil if the log has a file's committed records, or has given up their LSNs.
func (c Cluster) compareFile(ctx context.Context, path string, committed protocol.LSN) error {
	file, err := os.Open(path)
	if err != nil {
		return err
	}
	defer func() { _ = file.Close() }()

	var records []*saved
	scan, err := export.Read(file, func(scan *export.Scan, r export.Record) error {
		if r.LSN > committed {
			return nil
		}
		data := r.Data
		if scan.Positions {
			data = append(binary.LittleEndian.AppendUint64(nil, uint64(r.Position)), data...)
		}
		records = append(records, &saved{lsn: r.LSN, label: r.Epoch, sum: sha256.Sum256(data)})
		if len(records) < recordsAtOnce {
			return nil
		}

		full := records
		records = nil
		return c.compare(ctx, scan.ID, full)
	})
	if err == nil {
		err = c.compare(ctx, scan.ID, records)
	}
	if err == nil && !scan.Whole {
		err = fmt.Errorf("the file is damaged after LSN %d", scan.Last)
	}
	return err
}

func (c Cluster) compare(ctx context.Context, id protocol.LogID, records []*saved) error {
	log, recorded, err := c.load(ctx, id)
	if errors.Is(err, meta.ErrDeleted) {
		return nil
	}
	if err != nil {
		return err
	}

	// The owner has given these up, and nothing is left to compare them with.
	lost := log.LostRanges()
	records = slices.DeleteFunc(records, func(r *saved) bool {
		_, isLost := lost.At(r.lsn)
		return isLost || r.lsn < log.TrimBefore
	})
	if len(records) == 0 {
		return nil
	}

	err = c.gatherVerdict(ctx, evidence{installed: recorded.Installed, records: records})
	if errors.Is(err, errReplaced) {
		c.Concede(recorded)
	}
	return err
}

func (c Cluster) gatherVerdict(ctx context.Context, ev evidence) error {
	// Records move from the nodes to the archive, so in this order none slips through.
	for _, peer := range ev.installed.Settings.Peers {
		if peer != c.Self {
			c.askPeer(ctx, peer, ev)
		}
	}
	if err := ev.verdict(); !errors.Is(err, errUndecided) {
		return err
	}
	if err := c.askArchive(ctx, ev); err != nil {
		return err
	}
	return ev.verdict()
}

func (c Cluster) load(ctx context.Context, id protocol.LogID) (*meta.LogRecord, *protocol.Recorded, error) {
	ctx, cancel := timelimit.Transfer(ctx, storePatience)
	defer cancel()
	log, err := c.Catalog.LoadByID(ctx, id)
	if err != nil {
		return nil, nil, err
	}

	recorded, err := c.Catalog.RecordedOf(ctx, &log.Record)
	if err == nil && recorded.Installed == nil {
		err = errors.New("the log's metadata has no epoch")
	}
	return &log.Record, &recorded, err
}

// askPeer ends at the first failure. The verdict then lacks that node's answers.
func (c Cluster) askPeer(ctx context.Context, peer protocol.Incarnation, ev evidence) {
	ctx, cancel := timelimit.Transfer(ctx, peerPatience)
	defer cancel()
	lsns := ev.lsns()
	read := protocol.Read{Log: ev.installed.Log, From: lsns.From, To: lsns.To, MaxBytes: replyBytes, Raw: true}
	for read.From <= read.To {
		reply, _, err := c.ReadPeer(ctx, peer, &read)
		if err != nil || reply.Status != protocol.StatusOK || reply.Through < read.From {
			return
		}
		ev.noteReply(reply)
		read.From = min(reply.Through, read.To) + 1
	}
}

func (c Cluster) askArchive(ctx context.Context, ev evidence) error {
	ctx, cancel := timelimit.Transfer(ctx, storePatience)
	defer cancel()
	lsns := ev.lsns()
	committed := archive.Watermark{LSN: ev.installed.B, Epoch: ev.installed.Epoch, History: ev.installed.History}
	for found, err := range c.Archive.Reader(ev.installed.Log).Copies(ctx, lsns.From, lsns.To, committed) {
		if err != nil {
			return err
		}
		ev.noteArchived(found.Record)
	}
	return nil
}

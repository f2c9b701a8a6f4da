package node

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/index"
	"github.com/btrlog/btrlog/internal/node/datadir"
	"github.com/btrlog/btrlog/internal/protocol"
)

// abandonHost is what an abandonCheck needs of the node.
type abandonHost interface {
	enter(phase string)
	newPeerClient() *http.Client
	heartbeat(context.Context, *http.Client, *meta.NodeRecord) beat
}

// abandonCheck keeps a start from giving up records that a log still needs.
type abandonCheck struct {
	host    abandonHost
	dir     *datadir.Set
	catalog *meta.Catalog
	stores  *storeOpener
}

// mayAbandonDisks decides whether a start goes on without the disks that hang. Their shards then
// begin empty, as after a failed disk, and that cannot be undone. It is safe for a log only while a
// read quorum of its other members is well, because only such a quorum is sure to have every
// committed record, and can find the log's end (DK5).
//
// Nobody can tell which logs a hung disk has, so this must hold for each log of the node that its
// other disks do not have. What the healer says of a node does not count: a log names a failed node
// until it has moved.
func (c *abandonCheck) mayAbandonDisks(ctx context.Context) error {
	dirs := c.dir.Abandoned()
	if len(dirs) == 0 {
		return nil
	}
	c.host.enter("reading the logs' metadata and asking their nodes, because a disk hangs")
	logs := index.New(c.catalog.WithAhead(indexReadAhead), "")
	if err := logs.Refresh(ctx, index.Listing{}); err != nil {
		return fmt.Errorf("node: %w", err)
	}

	others := witnesses{
		host:     c.host,
		own:      c.dir.Inc,
		catalog:  c.catalog,
		client:   c.host.newPeerClient(),
		troubles: map[protocol.Member]string{},
	}
	defer others.client.CloseIdleConnections()
	// This recovers the stores an extra time, so it is done only if a log depends on it.
	onSoundDisks := sync.OnceValues(c.logsOnSoundDisks)
	for _, log := range logs.Logs() {
		why := others.cannotVouchFor(ctx, log)
		if why == "" {
			continue
		}
		sound, err := onSoundDisks()
		if err != nil {
			return fmt.Errorf("node: the disk of %s hangs, and the stores of the other disks cannot be read: %w",
				strings.Join(dirs, ", "), err)
		}
		if !sound[log.ID] {
			return fmt.Errorf("node: the disk of %s hangs. The node does not start without its records, because %s. "+
				"Nothing is lost: start again when that has changed, or when the disk is back. If the disk will not "+
				"return, unmount it first", strings.Join(dirs, ", "), why)
		}
	}
	return nil
}

// logsOnSoundDisks returns the logs of which no hung disk can have a newer copy. A log is served
// elsewhere only after its shard has dropped it (SH4), and a partial copy is in doubt (SH5).
func (c *abandonCheck) logsOnSoundDisks() (map[protocol.LogID]bool, error) {
	sound := map[protocol.LogID]bool{}
	for _, place := range c.dir.Current() {
		st, err := c.stores.openWatched(place)
		if err != nil {
			return nil, err
		}
		for _, log := range st.core.Logs() {
			if !log.Unsure && log.Doubt == 0 && !log.Left {
				sound[log.Log] = true
			}
		}
		if err := st.core.Close(); err != nil {
			return nil, err
		}
	}
	return sound, nil
}

// witnesses asks each member of the node's logs once.
type witnesses struct {
	host     abandonHost
	own      protocol.Incarnation
	catalog  *meta.Catalog
	client   *http.Client
	troubles map[protocol.Member]string // empty for a member that is well
}

// cannotVouchFor says why a log needs this node's copies, or returns "".
func (w *witnesses) cannotVouchFor(ctx context.Context, log *index.Log) string {
	if err := log.Err(); err != nil {
		return fmt.Sprintf("log %s may need them, and its metadata is unusable (%v)", log.Name, err)
	}
	members := log.Members()
	if members.Index(w.own) < 0 {
		return ""
	}

	well := 0
	why := fmt.Sprintf("log %s has too few other nodes", log.Name)
	for _, m := range members {
		if m.Incarnation == w.own {
			continue
		}
		if _, asked := w.troubles[m]; !asked {
			w.troubles[m] = w.ask(ctx, m)
		}
		if trouble := w.troubles[m]; trouble != "" {
			why = fmt.Sprintf("log %s may need them while node %s is in trouble too (%s)", log.Name, m.Node, trouble)
		} else {
			well++
		}
	}
	if readQuorum := len(members) - log.Qw + 1; well >= readQuorum {
		return ""
	}
	return why
}

func (w *witnesses) ask(ctx context.Context, m protocol.Member) (trouble string) {
	peer, err := w.catalog.LoadNode(ctx, m.Node)
	if err != nil {
		return err.Error()
	}
	if peer.Record.State == meta.Retired {
		return "it is retired"
	}
	switch beat := w.host.heartbeat(ctx, w.client, &peer.Record); {
	case beat.problem != "":
		return strings.TrimSpace(beat.problem)
	case beat.inc != m.Incarnation:
		return "it has lost its data directory"
	case beat.stalls != nil:
		return "one of its disks hangs too"
	case beat.doubts:
		return "it has damaged logs"
	}
	return ""
}

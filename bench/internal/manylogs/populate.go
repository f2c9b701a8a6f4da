package manylogs

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore"
)

// populatePath makes the store process create logs directly, which saves several requests per log.
const populatePath = "/manylogs/populate"

// logName names the logs that populate creates.
func logName(i int) string { return fmt.Sprintf("log-%06d", i) }

// populate creates empty logs that have been opened once. If told is set, it also activates them on
// the nodes.
func (c *site) populate(ctx context.Context, logs int, told bool) error {
	url := fmt.Sprintf("%s%s?logs=%d&told=%v", c.StoreURL(), populatePath, logs, told)
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("creating %d logs: %s, %s", logs, resp.Status, resp.Header.Get("Problem"))
	}
	return nil
}

func servePopulate(w http.ResponseWriter, r *http.Request, store objstore.Store) {
	logs, err := strconv.Atoi(r.FormValue("logs"))
	if err == nil {
		err = fillStore(r.Context(), store, logs, r.FormValue("told") == "true")
	}
	if err != nil {
		w.Header().Set("Problem", strings.ReplaceAll(err.Error(), "\n", "; "))
		w.WriteHeader(http.StatusInternalServerError)
	}
}

func fillStore(ctx context.Context, store objstore.Store, logs int, told bool) error {
	catalog, err := meta.New(store, meta.Config{Random: rand.Uint64, Now: time.Now,
		Sleep: func(ctx context.Context, d time.Duration) error { return pause(ctx, d, nil) }})
	if err != nil {
		return err
	}
	cluster, err := catalog.LoadCluster(ctx)
	if err != nil {
		return err
	}
	var nodes []meta.NodeRecord
	var members protocol.Ensemble
	for n, err := range catalog.Nodes(ctx) {
		if err != nil {
			return err
		}
		nodes = append(nodes, n.Record)
		members = append(members,
			protocol.Member{Node: n.Record.ID, Incarnation: n.Record.Incarnation, Zone: n.Record.Zone})
	}
	ensemble, members, err := catalog.PutEnsemble(ctx, members)
	if err != nil {
		return err
	}
	records := make([]meta.LogRecord, logs)
	if err := each(ctx, logs, 4, func(i int) error {
		log, err := catalog.Create(ctx, logName(i), meta.DefaultOptions())
		if err != nil {
			return err
		}
		if log, err = catalog.RaiseEpoch(ctx, logName(i),
			meta.Raise{Nonce: catalog.Nonce(), Opener: "manylogs", Known: &log}); err != nil {
			return err
		}
		log, err = catalog.Install(ctx, logName(i),
			meta.Install{Owner: log.Record.Owner(), Ensemble: ensemble, Start: 1, Known: &log})
		records[i] = log.Record
		return err
	}); err != nil || !told {
		return err
	}
	return each(ctx, len(nodes), len(nodes), func(i int) error {
		return tell(ctx, wire.ClusterID(cluster.ID), &nodes[i], members, records)
	})
}

// tell activates logs on a node, as their writers would. It retries unacknowledged requests.
func tell(
	ctx context.Context, cluster wire.ClusterID, node *meta.NodeRecord, members protocol.Ensemble,
	records []meta.LogRecord,
) error {
	const atOnce, tries, silence = 512, 100, time.Second
	conn, err := net.Dial("udp", node.UDP)
	if err != nil {
		return err
	}
	defer conn.Close()
	var peers []protocol.Incarnation
	for _, m := range members {
		peers = append(peers, m.Incarnation)
	}
	buf := make([]byte, 64<<10)
	for some := range slices.Chunk(records, atOnce) {
		left := map[protocol.LogID]*protocol.Activate{}
		for i := range some {
			r := &some[i]
			a := &protocol.Activate{Log: r.ID, Epoch: r.Epoch, Nonce: r.Owner().Short(), Incarnation: node.Incarnation,
				Start: 1, History: r.History, Settings: r.Settings()}
			a.Settings.Peers, a.Settings.Qw = peers, uint8(r.Options.Qw)
			left[r.ID] = a
		}
		for try := 0; len(left) > 0; try++ {
			if try == tries {
				return fmt.Errorf("node %s does not acknowledge %d logs", node.ID, len(left))
			}
			if err := sendAll(conn, cluster, left); err != nil {
				return err
			}
			for len(left) > 0 && ctx.Err() == nil {
				if err := conn.SetReadDeadline(time.Now().Add(silence)); err != nil {
					return err
				}
				n, err := conn.Read(buf)
				if err != nil {
					break // no reply, or the node is down; the attempts are counted
				}
				if err := strike(buf[:n], cluster, left); err != nil {
					return err
				}
			}
			if ctx.Err() != nil {
				return ctx.Err()
			}
		}
	}
	return nil
}

func sendAll(conn net.Conn, cluster wire.ClusterID, left map[protocol.LogID]*protocol.Activate) error {
	const datagram = 1400
	var w wire.Writer
	w.Reset(nil, datagram, cluster, 0)
	for _, a := range left {
		err := w.Message(a)
		if errors.Is(err, wire.ErrTooLarge) {
			if _, err := conn.Write(w.Finish()); err != nil {
				return err
			}
			w.Reset(nil, datagram, cluster, 0)
			err = w.Message(a)
		}
		if err != nil {
			return err
		}
	}
	_, err := conn.Write(w.Finish())
	return err
}

// strike removes the logs that a datagram acknowledges from the set of remaining logs.
func strike(datagram []byte, cluster wire.ClusterID, left map[protocol.LogID]*protocol.Activate) error {
	var r wire.Reader
	if err := r.Reset(datagram, cluster); err != nil {
		return err
	}
	for r.Next() {
		m, err := r.Message()
		if err != nil {
			return err
		}
		if a, ok := m.(*protocol.Ack); ok && a.Status == protocol.StatusOK {
			delete(left, a.Log)
		}
	}
	return r.Err()
}

//go:build linux

package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/btrlog/btrlog/internal/auth"
	btrnode "github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/protocol"
)

// repairLimit is the time that nodes have to restore lost data.
const repairLimit = 60 * time.Second

// damage describes the data of one log that a node has lost, and that is neither repaired nor
// archived yet.
type damage struct {
	log  string
	open bool // only uncommitted LSNs are affected; the next open resolves them
	text string
}

// damageOf lists the damaged logs in a node's status.
func damageOf(s *btrnode.Status) (out []damage, err error) {
	for i := range s.Detail {
		if s.Detail[i].Problem != "" {
			return nil, fmt.Errorf("shard %d: %s", i, s.Detail[i].Problem)
		}
		for _, l := range s.Detail[i].Logs {
			if l.Deleted || !l.Unsure && l.DoubtFrom == 0 && len(l.Damaged) == 0 {
				continue
			}
			below := slices.ContainsFunc(l.Damaged, func(r protocol.Range) bool { return r.From <= l.Committed })
			out = append(out, damage{l.Name, !l.Unsure && l.DoubtFrom == 0 && !below,
				fmt.Sprintf("%s (committed %d, damaged %v, in doubt from %d, unsure %v)", l.Name, l.Committed,
					l.Damaged, l.DoubtFrom, l.Unsure)})
		}
	}
	return out, nil
}

// get sends a request to the node from its own host, so that no fault of the network affects it.
func (n *node) get(ctx context.Context, a *authority, path string) ([]byte, error) {
	base := &http.Transport{DisableKeepAlives: true,
		DialContext: func(ctx context.Context, network, address string) (conn net.Conn, err error) {
			err = n.host.In(func() (err error) {
				conn, err = new(net.Dialer).DialContext(ctx, network, address)
				return err
			})
			return conn, err
		}}
	client := http.Client{Timeout: 5 * time.Second, Transport: base}
	if a != nil {
		client.Transport = auth.NewTransport(a.admin, base)
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+n.host.Address()+path, nil)
	if err != nil {
		return nil, err
	}
	resp, err := client.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s of %s: %s", path, n.host.Name, resp.Status)
	}
	return io.ReadAll(resp.Body)
}

// damage asks a node what its disk has lost. It ignores logs that have moved to other nodes.
func (t *trial) damage(ctx context.Context, name string) ([]damage, error) {
	body, err := t.cluster.nodes[name].get(ctx, t.cluster.authority, btrnode.StatusPath)
	if err != nil {
		return nil, err
	}
	s := new(btrnode.Status)
	if err := json.Unmarshal(body, s); err != nil {
		return nil, fmt.Errorf("status of %s: %w", name, err)
	}
	all, err := damageOf(s)
	return slices.DeleteFunc(all, func(d damage) bool {
		on, err := t.nodesOf(ctx, d.log)
		return err == nil && !slices.Contains(on, name)
	}), err
}

// repaired waits until the nodes with damaged disks have restored everything, or the archive has
// it. Otherwise the next fault that destroys a disk could destroy the last copy. If a node is in
// doubt about a log and only an open can resolve that, this function opens the log.
//
// Each call asks every node again, because a node that has lost whole logs can also be in doubt
// about a log that was created later.
func (t *trial) repaired(ctx context.Context) error {
	began := time.Now()
	defer func() {
		if d := time.Since(began); d > time.Second {
			t.say("waited %v for repairs of damaged disks", d.Round(time.Millisecond))
		}
	}()
	taken := false
	for _, name := range t.damaged {
		for {
			left, err := t.damage(ctx, name)
			if err == nil && len(left) == 0 {
				break
			}
			if time.Since(began) > repairLimit {
				var texts []string
				for _, d := range left {
					texts = append(texts, d.text)
				}
				return fmt.Errorf("the disk of %s is not repaired within %v: %s: %v", name, repairLimit,
					strings.Join(texts, "; "), err)
			}
			var idle []string
			for _, d := range left {
				active := slices.ContainsFunc(t.active, func(l *activeLog) bool { return l.Name == d.log })
				switch {
				case d.open && !active:
					idle = append(idle, d.log)
				case d.open && !taken:
					taken = true
					t.takeAll("")
				}
			}
			if err := t.settle(ctx, idle); err != nil {
				return err
			}
			if err := t.wait(ctx, 100*time.Millisecond); err != nil {
				return err
			}
		}
	}
	return nil
}

// damages records that these nodes have damaged disks.
func (t *trial) damages(nodes []string) {
	t.damaged = slices.Compact(slices.Sorted(slices.Values(append(t.damaged, nodes...))))
}

// settle opens idle logs to resolve their undecided appends.
func (t *trial) settle(ctx context.Context, logs []string) error {
	slots := make(chan struct{}, 4)
	return t.cluster.each(logs, func(log string) error {
		slots <- struct{}{}
		defer func() { <-slots }()
		return t.cluster.clients[clients[0]].call(ctx, settleLimit, command{Do: "settle", Log: log})
	})
}

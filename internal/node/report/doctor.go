package node

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"runtime/pprof"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/network/ring"
	"github.com/btrlog/btrlog/internal/ops/doctor"
)

// These paths serve 'btrlog debug bundle'.
const (
	// SettingsPath serves the node's effective settings as JSON.
	SettingsPath = "/btrlog/v1/settings"
	// GoroutinesPath serves the stacks of the node's goroutines as text.
	GoroutinesPath = "/btrlog/v1/goroutines"
)

// Claimed reports whether a node has used the data directory. It opens no file.
func Claimed(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, identityName))
	return err == nil
}

// examination is the state behind 'btrlog doctor'.
type examination struct {
	echoes doctor.Responder

	mu      sync.Mutex
	running *examinationRun // nil if there is none
}

// examinationRun is shared by all requests that arrive while it runs, so that any number of
// requests puts only the load of one on the disk and the network.
type examinationRun struct {
	limit  time.Duration
	done   chan struct{}
	report doctor.Report
}

// doctorRoutes adds the paths for 'btrlog doctor' and 'btrlog debug bundle'.
func (n *Node) doctorRoutes(mux *http.ServeMux) {
	monitor := access{needs: auth.Monitor}
	mux.HandleFunc("GET "+doctor.EchoPath, n.guarded(monitor, n.whenServing(n.serveTicket)))
	mux.HandleFunc("GET "+doctor.ReportPath, n.guarded(monitor, n.whenServing(n.serveExamination)))
	mux.HandleFunc("GET "+SettingsPath, n.guarded(monitor, n.whenServing(n.serveSettings)))
	mux.HandleFunc("GET "+GoroutinesPath, n.guarded(monitor, serveGoroutines)) // also if the startup hangs
}

// echo answers a datagram that tests the path, and reports whether it has done so.
func (t *thread) echo(p *ring.Packet) bool {
	if p.From.IsStream() {
		return false
	}
	reply := t.node.examination.echoes.Answer(p.Data, p.From.AddrPort().Addr(), time.Now())
	if reply != nil {
		t.outbox.raw(remote{to: p.From}, reply)
	}
	return reply != nil
}

func (n *Node) serveTicket(w http.ResponseWriter, r *http.Request) {
	from, _ := netip.ParseAddrPort(r.RemoteAddr) // a ticket for an invalid address matches no datagram
	ticket, ok := n.examination.echoes.Issue(from.Addr(), time.Now())
	if !ok {
		busy(w, "too many hosts are testing their paths to this node")
		return
	}
	ticket.Ports = n.identity().Ports
	writeJSON(w, ticket)
}

func (n *Node) serveExamination(w http.ResponseWriter, r *http.Request) {
	if err := refuseBrowser(r); err != nil {
		n.deny(w, r, err) // it writes to the disk
		return
	}
	limit, err := time.ParseDuration(r.URL.Query().Get("limit"))
	if err != nil || limit <= 0 || limit > doctor.MaxLimit {
		http.Error(w, fmt.Sprintf("limit must be a duration of at most %v", doctor.MaxLimit), http.StatusBadRequest)
		return
	}
	for {
		run := n.joinExamination(r.Context(), limit)
		select {
		case <-run.done:
		case <-r.Context().Done():
			return
		}
		if run.limit >= limit { // a shorter run may have blamed a disk or a path that only needs longer
			writeJSON(w, run.report)
			return
		}
	}
}

// joinExamination returns the run in progress. If there is none, it makes one and waits for it.
func (n *Node) joinExamination(ctx context.Context, limit time.Duration) *examinationRun {
	e := &n.examination
	e.mu.Lock()
	run, first := e.running, e.running == nil
	if first {
		run = &examinationRun{limit: limit, done: make(chan struct{})}
		e.running = run
	}
	e.mu.Unlock()
	if first {
		// Other requests may wait for the result, so this one's end must not cancel the run.
		run.report = n.examine(context.WithoutCancel(ctx), limit)
		e.mu.Lock()
		e.running = nil
		e.mu.Unlock()
		close(run.done)
	}
	return run
}

// examine checks the node's host and its paths to the other nodes. It takes at most one and a half
// times the limit, plus statusTimeout.
func (n *Node) examine(ctx context.Context, limit time.Duration) doctor.Report {
	host := doctor.Host{Dir: n.cfg.Dir, InNode: true, Buffered: n.cfg.Buffered, Limit: limit}
	for _, s := range n.status(statusQuery{}).Detail {
		if size := min(s.Socket.RecvBuffer, s.Socket.SendBuffer); size > 0 {
			host.SocketBytes = size // all shards request the same size
		}
	}
	peers := n.examinedPeers(ctx, limit/2)
	report := doctor.Report{Paths: make([]doctor.Path, len(peers))}
	var wg sync.WaitGroup
	for i, r := range peers {
		wg.Go(func() {
			to := doctor.Target{Name: string(r.ID), Zone: r.Zone, UDP: r.UDP, HTTP: r.HTTP}
			p := doctor.Measure(ctx, n.getFromPeer, to, limit)
			p.From, p.FromZone = string(n.cfg.ID), n.cfg.Zone
			report.Paths[i] = p
		})
	}
	report.Findings = host.Examine(ctx)
	if err := n.ready(); err != nil {
		report.Findings = append(report.Findings, doctor.Found(doctor.Problem, "ready",
			"the node is not ready: %v", err).WithFix("see 'btrlog cluster status' and the node's log"))
	}
	if files := n.security.files; files != nil {
		report.Findings = append(report.Findings, doctor.Credentials(files.Current().Expiries(), files.Dir(),
			"next to the CA, run 'btrlog cert renew' on the node's directory, and copy the result to "+files.Dir(),
			time.Now())...)
	}
	wg.Wait()
	return report
}

// examinedPeers lists the other nodes, except retired ones. The watcher's list may lack a new node,
// so it is used only if the store fails.
func (n *Node) examinedPeers(ctx context.Context, limit time.Duration) (peers []meta.NodeRecord) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for r, err := range n.catalog.Nodes(ctx) {
		if err != nil {
			n.watcher.mu.Lock()
			peers = slices.Clone(n.watcher.nodes)
			n.watcher.mu.Unlock()
			break
		}
		peers = append(peers, r.Record)
	}
	return slices.DeleteFunc(peers, func(r meta.NodeRecord) bool {
		return r.ID == n.cfg.ID || r.State == meta.Retired
	})
}

// getFromPeer is a doctor.GetJSON for small replies.
func (n *Node) getFromPeer(ctx context.Context, address, path string, v any) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+address+path, nil)
	if err != nil {
		return err
	}
	transport := n.peerTransport(&http.Transport{DisableKeepAlives: true})
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		text, _ := io.ReadAll(io.LimitReader(resp.Body, 512)) // only for the message
		return fmt.Errorf("%s answers %s: %s", address, resp.Status, strings.TrimSpace(string(text)))
	}
	return json.NewDecoder(io.LimitReader(resp.Body, 64<<10)).Decode(v)
}

// serveSettings names each setting, so that a secret added to Config is not published by accident.
func (n *Node) serveSettings(w http.ResponseWriter, _ *http.Request) {
	c := &n.cfg
	writeJSON(w, map[string]any{
		"id": c.ID, "dir": c.Dir, "listen": c.Listen, "advertise": n.advertise, "zone": c.Zone, "shards": c.Shards,
		"store": c.Store.String(), "root": c.Root, "auth": n.security.mode, "credentials_dir": c.Credentials,
		"audit_log": c.AuditLog, "token_audience": c.Tokens.Audience, "token_max_life": c.Tokens.MaxLife.String(),
		"buffered": c.Buffered, "segment_file_bytes": c.SegmentBytes, "disk_budget_bytes": c.DiskBudgetBytes,
		"memory_budget_bytes": c.MemoryBudgetBytes, "pack_every": c.PackEvery.String(), "compress": c.Compression,
		"spin": c.Spin.String(), "trace_every": c.TraceEvery, "pin_cpus": c.PinCPUs, "mtu": c.MTU,
		"peer_interval": c.PeerInterval.String(), "peer_timeout": c.PeerTimeout.String(),
		"host_id": c.Host, "replace_after": c.Heal.ReplaceAfter.String(), "max_failed": c.Heal.MaxFailed,
		"replace_stopped_after": c.Heal.ReplaceStoppedAfter.String(), "heal_rate": c.Heal.SwapsPerSecond,
		"start_timeout": c.StartTimeout.String(),
	})
}

// serveGoroutines writes the aggregated profile. The full dump would stop the shards for longer,
// and would show the arguments of functions, which may be parts of keys.
func serveGoroutines(w http.ResponseWriter, _ *http.Request) {
	beginReply(w, "text/plain; charset=utf-8")
	_ = pprof.Lookup("goroutine").WriteTo(w, 1) // fails only if the client has left
}

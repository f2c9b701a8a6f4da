package report

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"runtime/pprof"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/node/respond"
	"github.com/btrlog/btrlog/internal/ops/doctor"
)

// examination is the state behind 'btrlog doctor'.
type examination struct {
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

// ServeExamination serves doctor.ReportPath. It writes to the disk.
func (rep *Reporter) ServeExamination(w http.ResponseWriter, r *http.Request) {
	limit, err := time.ParseDuration(r.URL.Query().Get("limit"))
	if err != nil || limit <= 0 || limit > doctor.MaxLimit {
		http.Error(w, fmt.Sprintf("limit must be a duration of at most %v", doctor.MaxLimit), http.StatusBadRequest)
		return
	}
	for {
		run := rep.joinExamination(r.Context(), limit)
		select {
		case <-run.done:
		case <-r.Context().Done():
			return
		}
		if run.limit >= limit { // a shorter run may have blamed a disk or a path that only needs longer
			respond.JSON(w, run.report)
			return
		}
	}
}

// joinExamination returns the run in progress. If there is none, it makes one and waits for it.
func (rep *Reporter) joinExamination(ctx context.Context, limit time.Duration) *examinationRun {
	e := &rep.examination
	e.mu.Lock()
	run, first := e.running, e.running == nil
	if first {
		run = &examinationRun{limit: limit, done: make(chan struct{})}
		e.running = run
	}
	e.mu.Unlock()
	if first {
		// Other requests may wait for the result, so this one's end must not cancel the run.
		run.report = rep.examine(context.WithoutCancel(ctx), limit)
		e.mu.Lock()
		e.running = nil
		e.mu.Unlock()
		close(run.done)
	}
	return run
}

// examine checks the node's host and its paths to the other nodes. It takes at most one and a half
// times the limit, plus statusTimeout.
func (rep *Reporter) examine(ctx context.Context, limit time.Duration) doctor.Report {
	host := doctor.Host{InNode: true, Buffered: rep.cfg.Buffered, Limit: limit}
	status := rep.status(statusQuery{})
	for _, d := range status.Disks {
		if works(d) {
			host.ExtraDirs = append(host.ExtraDirs, d.Dir)
		}
	}
	for _, s := range status.Detail {
		if size := min(s.Socket.RecvBuffer, s.Socket.SendBuffer); size > 0 {
			host.SocketBytes = size // all shards request the same size
		}
	}
	peers := rep.examinedPeers(ctx, limit/2)
	report := doctor.Report{Paths: make([]doctor.Path, len(peers))}
	var wg sync.WaitGroup
	for i, r := range peers {
		wg.Go(func() {
			to := doctor.Target{Name: string(r.ID), Zone: r.Zone, UDP: r.UDP, HTTP: r.HTTP}
			p := doctor.Measure(ctx, rep.getFromPeer, to, limit)
			p.From, p.FromZone = string(rep.cfg.ID), rep.cfg.Zone
			report.Paths[i] = p
		})
	}
	report.Findings = append(host.Examine(ctx), JudgeDisks(status.Disks)...)
	if ps := rep.Unready(); len(ps) > 0 {
		report.Findings = append(report.Findings, doctor.Found(doctor.Problem, "ready",
			"the node is not ready: %v", firstOf(ps)).WithFix("%s", fixOf(ps)))
	}
	if files := rep.cfg.Credentials; files != nil {
		report.Findings = append(report.Findings, doctor.Credentials(files.Current().Expiries(), files.Dir(),
			"next to the CA, run 'btrlog cert renew' on the node's directory, and copy the result to "+files.Dir(),
			time.Now())...)
	}
	if waiting := rep.cfg.WaitingCredentials; waiting != nil {
		if why := waiting(); why != nil {
			report.Findings = append(report.Findings, doctor.Found(doctor.Warning, "store", "%v", why).
				WithFix("correct the file before you revoke the old credentials or restart the node"))
		}
	}
	wg.Wait()
	return report
}

// examinedPeers lists the other nodes, except retired ones. The watcher's list may lack a new node,
// so it is used only if the store fails.
func (rep *Reporter) examinedPeers(ctx context.Context, limit time.Duration) (peers []meta.NodeRecord) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for r, err := range rep.catalog.Nodes(ctx) {
		if err != nil {
			peers = nil
			for _, p := range rep.host.Snapshot(Watch).Peers {
				peers = append(peers, p.NodeRecord)
			}
			break
		}
		peers = append(peers, r.Record)
	}
	return slices.DeleteFunc(peers, func(r meta.NodeRecord) bool {
		return r.ID == rep.cfg.ID || r.State == meta.Retired
	})
}

// getFromPeer is a doctor.GetJSON for small replies.
func (rep *Reporter) getFromPeer(ctx context.Context, address, path string, v any) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+address+path, nil)
	if err != nil {
		return err
	}
	transport := rep.host.Transport(&http.Transport{DisableKeepAlives: true})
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

// ServeGoroutines writes the aggregated profile. The full dump would stop the shards for longer,
// and would show the arguments of functions, which may be parts of keys.
func ServeGoroutines(w http.ResponseWriter, _ *http.Request) {
	respond.Begin(w, "text/plain; charset=utf-8")
	_ = pprof.Lookup("goroutine").WriteTo(w, 1) // fails only if the client has left
}

// fixOf returns the next step for a node that is not ready. The object store comes first, because
// its outage also fills the disk, and forbids a restart.
func fixOf(ps []Problem) string {
	for _, r := range []struct {
		kind ProblemKind
		fix  string
	}{
		{StoreLost, "do not restart the node; follow docs/runbooks/bucket-lost.md"},
		{StoreUnreachable, "do not restart the node; follow docs/runbooks/object-store-down.md"},
		{NotArchiving, "follow docs/runbooks/archive-stopped.md"},
		{DiskReserveOnly, "follow docs/runbooks/disk-full.md"},
		{StoreLatched, "follow docs/runbooks/disk-failing.md"},
		{ShardStuck, "follow docs/runbooks/disk-failing.md"},
		{CredentialsExpired, "follow docs/runbooks/certificate-expired.md"},
	} {
		if slices.ContainsFunc(ps, func(p Problem) bool { return p.Kind == r.kind }) {
			return r.fix
		}
	}
	return "read the node's log"
}

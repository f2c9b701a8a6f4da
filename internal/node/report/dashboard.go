package report

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/cluster/events"
	"github.com/btrlog/btrlog/internal/cluster/health"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/node/respond"
	"github.com/btrlog/btrlog/internal/ops/cost"
	"github.com/btrlog/btrlog/internal/ops/dashboard"
	"github.com/btrlog/btrlog/internal/protocol"
)

// The node that serves the dashboard asks the others at these paths.
const (
	// DashboardReportPath serves a dashboard.Report, and EventsPath the node's events. Both leave
	// out the events up to the Seq in the parameter after.
	DashboardReportPath = "/btrlog/v1/report"
	EventsPath          = "/btrlog/v1/events"
	// CopyPath serves the dashboard.Copy of the log whose decimal id is in the parameter log.
	CopyPath = "/btrlog/v1/copy"
)

const (
	// membersAge is how often the list of nodes is read while somebody looks. membersWait bounds
	// the wait for it, because the dashboard must also work while the object store is down.
	membersAge  = 10 * time.Second
	membersWait = 500 * time.Millisecond
	// maxPeerReply bounds the reply of another node.
	maxPeerReply = 8 << 20
	// detailRows bounds the epochs of a dashboard.Detail, and the names of a dashboard.NoLog.
	detailRows = 8
	// searchTimeout bounds the search for those names.
	searchTimeout = 2 * time.Second
)

// board is the dashboard.Source of a node.
type board struct {
	rep       *Reporter
	ctx       context.Context
	server    *dashboard.Server
	transport http.RoundTripper
	wholes    wholes

	mu      sync.Mutex
	records []meta.NodeRecord
	readAt  time.Time     // when the last read began
	reading chan struct{} // not nil during a read; closed at its end
}

// startDashboard prepares the dashboard, which stays idle until somebody looks.
func (rep *Reporter) startDashboard(ctx context.Context, cluster wire.ClusterID) {
	prices, _ := cost.Default()
	if rep.cfg.Prices != nil {
		prices = *rep.cfg.Prices
	}
	transport := rep.host.Transport(&http.Transport{MaxIdleConnsPerHost: 2, IdleConnTimeout: 30 * time.Second})
	b := &rep.board
	b.rep, b.ctx, b.transport = rep, ctx, transport
	b.server = dashboard.NewServer(dashboard.Config{Source: b, Cluster: cluster.String(), Node: string(rep.cfg.ID),
		Prices: prices, Wholes: b.Wholes, Allowed: func(r *http.Request) bool {
			known, _ := rep.host.Access(r)
			return known
		}})
	rep.background.Go(func() {
		<-ctx.Done()
		b.server.Close()
		transport.CloseIdleConnections()
	})
}

// ServeDashboard serves the data below dashboard.Path.
func (rep *Reporter) ServeDashboard(w http.ResponseWriter, r *http.Request) {
	rep.board.server.ServeHTTP(w, r)
}

// Members implements dashboard.Source.
func (b *board) Members(ctx context.Context) (members []dashboard.Member) {
	rep, records := b.rep, b.nodeRecords(ctx)
	v := rep.host.Snapshot(Everything)
	records, rtt := slices.Clone(records), make(map[protocol.NodeID]time.Duration)
	for _, p := range v.Peers {
		records, rtt[p.ID] = append(records, p.NodeRecord), p.RTT
	}
	self := meta.NodeRecord{ID: rep.cfg.ID, Incarnation: v.Incarnation, HTTP: v.Address, Zone: rep.cfg.Zone}
	seen := make(map[protocol.NodeID]bool)
	for _, r := range append(records, self) {
		if !seen[r.ID] && r.State != meta.Retired {
			down, _ := v.Living.Down(r.Incarnation)
			members = append(members, dashboard.Member{Name: string(r.ID), Zone: r.Zone, Address: r.HTTP,
				Incarnation: r.Incarnation.String(), Draining: r.State == meta.Draining, Stopped: r.Stopped,
				Failed: r.Failed, Down: down, RTT: rtt[r.ID], ReplaceIn: v.ReplaceIn[r.ID]})
		}
		seen[r.ID] = true
	}
	return members
}

// Assessment implements dashboard.Source.
func (b *board) Assessment(ctx context.Context, wait time.Duration) *health.Assessment {
	if a := b.rep.assessment(ctx, true, wait); a != nil {
		return a.Assessment
	}
	return nil
}

// nodeRecords returns the nodes' records. The watcher's list is not enough: it may be a minute old,
// and would then hide a new node or a drain.
func (b *board) nodeRecords(ctx context.Context) []meta.NodeRecord {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.reading == nil && time.Since(b.readAt) > membersAge && b.ctx.Err() == nil {
		b.reading, b.readAt = make(chan struct{}), time.Now()
		b.rep.background.Go(b.readNodes)
	}
	if reading := b.reading; reading != nil {
		ctx, cancel := context.WithDeadline(ctx, b.readAt.Add(membersWait))
		defer cancel()
		b.mu.Unlock()
		select {
		case <-reading:
		case <-ctx.Done():
		}
		b.mu.Lock()
	}
	return b.records
}

func (b *board) readNodes() {
	ctx, cancel := context.WithTimeout(b.ctx, membersAge)
	defer cancel()
	var records []meta.NodeRecord
	for r, err := range b.rep.catalog.Nodes(ctx) {
		if err != nil {
			records = nil // use the watcher's list
			break
		}
		records = append(records, r.Record)
	}
	if !b.rep.host.Snapshot(Vitals).isAmong(records) {
		records = nil
	}
	b.rep.host.SawNodes(len(records))
	b.mu.Lock()
	defer b.mu.Unlock()
	close(b.reading)
	b.records, b.reading = records, nil
}

// askMember returns a node's answer. This node answers by calling local.
func askMember[T any](
	ctx context.Context, b *board, m dashboard.Member, path string, local func() (T, error),
) (answer T, err error) {
	if m.Name == string(b.rep.cfg.ID) {
		return local()
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+m.Address+path, nil)
	if err != nil {
		return answer, err
	}
	resp, err := b.transport.RoundTrip(req)
	switch {
	case errors.Is(err, syscall.ECONNREFUSED):
		return answer, errors.New("nothing listens at its address")
	case errors.Is(err, context.DeadlineExceeded):
		return answer, errors.New("it does not answer")
	case err != nil:
		return answer, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxPeerReply))
	switch {
	case err != nil:
	case resp.TLS != nil && auth.CheckNode(resp.TLS, m.Name) != nil:
		err = errors.New("another node answers at its address")
	case resp.StatusCode != http.StatusOK:
		err = fmt.Errorf("%.200s", strings.TrimSpace(string(body)))
	default:
		err = json.Unmarshal(body, &answer)
	}
	return answer, err
}

// Report implements dashboard.Source.
func (b *board) Report(ctx context.Context, m dashboard.Member, have dashboard.Have) (*dashboard.Report, error) {
	path := fmt.Sprint(DashboardReportPath, "?after=", have.Seq, "&ranked=", have.Stamp)
	if a := b.rep.assessor.current(); a != nil && len(a.Overtaken[protocol.NodeID(m.Name)]) > 0 {
		path += "&overtaken"
	}
	r, err := askMember(ctx, b, m, path, func() (dashboard.Report, error) { return b.rep.report(ctx, have), nil })
	return &r, err
}

// Events implements dashboard.Source.
func (b *board) Events(ctx context.Context, m dashboard.Member, after uint64) ([]events.Event, error) {
	return askMember(ctx, b, m, fmt.Sprint(EventsPath, "?after=", after), func() ([]events.Event, error) {
		return b.rep.eventsAfter(ctx, after), nil
	})
}

// Detail implements dashboard.Source.
func (b *board) Detail(ctx context.Context, name string) (*dashboard.Detail, error) {
	if s := b.rep.storeOf(b.rep.host.Snapshot(Readiness)); s.Fault == health.StoreDown {
		return nil, errors.New("the object store is down")
	}
	catalog := b.rep.catalog
	l, err := catalog.Load(ctx, name)
	if errors.Is(err, meta.ErrNotFound) || errors.Is(err, meta.ErrInvalid) || errors.Is(err, meta.ErrDeleted) {
		switch err := b.rep.cfg.ConfirmStore(ctx); {
		case errors.Is(err, meta.ErrUnavailable):
			return nil, errors.New("the object store is down")
		case err != nil: // an emptied store has no logs either
			return nil, errors.New("the object store does not hold this cluster")
		}
		return nil, b.search(ctx, name)
	}
	if err != nil {
		return nil, err
	}
	r := &l.Record
	var ensemble protocol.Ensemble
	if r.Ensemble != "" {
		if ensemble, err = catalog.LoadEnsemble(ctx, r.Ensemble); err != nil {
			return nil, err
		}
	}
	d := &dashboard.Detail{Name: r.Name, ID: r.ID.String(), Epoch: uint64(r.Epoch), Nodes: r.Options.N,
		Quorum: r.Options.Qw, TrimBefore: uint64(r.TrimBefore), Epochs: []dashboard.Epoch{},
		Copies: make([]dashboard.Copy, len(ensemble)), Kind: r.Mark.Kind, Label: r.Mark.Label,
		Opener: r.LastUser().Opener}
	// The log is worth a look even if the others cannot be read.
	if whole, err := catalog.BelongingsOf(ctx, r); err == nil && len(whole.Logs)+len(whole.Missing) > 1 {
		d.Whole, d.Missing = whole.Logs[0].Name, whole.Missing
		for _, part := range whole.Logs[1:] {
			d.Parts = append(d.Parts, part.Name)
		}
	}
	for _, h := range r.Holds {
		hold := dashboard.Hold{Name: h.Name, From: uint64(h.From), Holder: h.Holder, Renewed: h.Renewed}
		d.Holds = append(d.Holds, hold)
	}
	for _, e := range slices.Backward(r.History[max(0, len(r.History)-detailRows):]) {
		d.Epochs = append(d.Epochs, dashboard.Epoch{Epoch: uint64(e.Epoch), Start: uint64(e.Start)})
	}
	members := b.Members(ctx)
	var wg sync.WaitGroup
	for i, e := range ensemble {
		wg.Go(func() { d.Copies[i] = b.copyAt(ctx, members, e, r.ID) })
	}
	wg.Wait()
	d.FindOffsets()
	return d, nil
}

// search returns the error for an unknown name, with the first logs whose names contain it. Those
// that begin with it come first, because the store finds them quickly among any number of logs.
func (b *board) search(ctx context.Context, part string) *dashboard.NoLog {
	ctx, cancel := context.WithTimeout(ctx, searchTimeout)
	defer cancel()
	missing := &dashboard.NoLog{Name: part, Similar: []string{}}
	lower := strings.ToLower(part)
	others := b.rep.catalog.LogsThatMatch(ctx, "", func(name string) bool {
		return strings.Contains(strings.ToLower(name), lower) && !strings.HasPrefix(name, part)
	})
	lists := []iter.Seq2[meta.Log, error]{others}
	if meta.CheckName(part+"x") == nil { // a store may refuse a prefix that no name can have
		lists = slices.Insert(lists, 0, b.rep.catalog.Logs(ctx, part))
	}
	for _, list := range lists {
		for l, err := range list {
			missing.Unfinished = err != nil && !meta.Unusable(err)
			missing.More = !missing.Unfinished && len(missing.Similar) == detailRows
			if missing.Unfinished || missing.More {
				return missing
			}
			missing.Similar = append(missing.Similar, l.Record.Name)
		}
	}
	return missing
}

func (b *board) copyAt(
	ctx context.Context, members []dashboard.Member, e protocol.Member, log protocol.LogID,
) (c dashboard.Copy) {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	err := errors.New("it is retired, or its disk was replaced")
	for _, m := range members {
		if m.Incarnation == e.Incarnation.String() {
			c, err = askMember(ctx, b, m, fmt.Sprint(CopyPath, "?log=", uint64(log)),
				func() (dashboard.Copy, error) { return b.rep.copyOf(ctx, uint64(log)), nil })
		}
	}
	if err != nil {
		c = dashboard.Copy{Problem: err.Error()}
	}
	c.Highest = max(c.Highest, c.Archived) // a node drops the records that are archived
	c.Node, c.Zone = string(e.Node), e.Zone
	return c
}

// serveNumbered returns a handler that passes a request's one decimal parameter to answer.
func serveNumbered[T any](name string, answer func(context.Context, uint64) T) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		number, err := decimal(r.URL.Query(), name)
		if err != nil {
			http.Error(w, "the parameter "+name+" must be a decimal number", http.StatusBadRequest)
			return
		}
		reply := answer(r.Context(), number)
		respond.Begin(w, "application/json")
		_ = json.NewEncoder(w).Encode(&reply) // fails only if the client has left
	}
}

// ServeEvents serves EventsPath.
func (rep *Reporter) ServeEvents(w http.ResponseWriter, r *http.Request) {
	serveNumbered("after", rep.eventsAfter)(w, r)
}

// ServeCopy serves CopyPath.
func (rep *Reporter) ServeCopy(w http.ResponseWriter, r *http.Request) {
	serveNumbered("log", rep.copyOf)(w, r)
}

// ServeReport serves DashboardReportPath.
func (rep *Reporter) ServeReport(w http.ResponseWriter, r *http.Request) {
	if r.URL.Query().Has("overtaken") { // the assessment names the logs, and nobody else may ask for it here
		rep.assessment(r.Context(), true, 0)
	}
	stamp, _ := decimal(r.URL.Query(), "ranked") // a wrong stamp only makes the report longer
	serveNumbered("after", func(ctx context.Context, seq uint64) dashboard.Report {
		return rep.report(ctx, dashboard.Have{Seq: seq, Stamp: stamp})
	})(w, r)
}

// decimal returns the value of a parameter, or 0 if it is missing.
func decimal(query url.Values, name string) (uint64, error) {
	if !query.Has(name) {
		return 0, nil
	}
	return strconv.ParseUint(query.Get(name), 10, 64)
}

func (rep *Reporter) eventsAfter(_ context.Context, seq uint64) []events.Event {
	return rep.EventsAfter(seq)
}

package dashboard

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/btrlog/btrlog/internal/cluster/events"
	"github.com/btrlog/btrlog/internal/cluster/health"
	"github.com/btrlog/btrlog/internal/ops/cost"
)

// These are the paths of the dashboard. The page refers to them by relative URLs, so a proxy may
// serve them under any prefix.
const (
	// Path serves the page.
	Path = "/dashboard/"
	// ViewPath serves a View as JSON. With the parameter measured, it waits until rates and the
	// assessment are known.
	ViewPath = Path + "view"
	// StreamPath serves server-sent events: a View, and then each second the fields that changed.
	StreamPath = Path + "stream"
	// LogPath serves the Detail of the log that the parameter name gives.
	LogPath = Path + "log"
	// EventsPath serves EventList. Each parameter after=NODE:SEQ leaves out older events of a node.
	EventsPath = Path + "events"
)

// StatusNoMetadata is the status of LogPath if the node works, but cannot read the log's metadata.
const StatusNoMetadata = http.StatusFailedDependency

const (
	// maxStreams bounds the streams of one node. Further pages poll ViewPath.
	maxStreams = 64
	// maxQueries bounds the concurrent requests for a log or for events.
	maxQueries = 8
	// writeTimeout bounds a write to a viewer, and queryTimeout the work for one request.
	writeTimeout = 10 * time.Second
	queryTimeout = 4 * time.Second
	// lingerTicks is for how many ticks the server keeps collecting after its last viewer has left.
	// A viewer that polls then gets rates too.
	lingerTicks = 3
)

// Source gives a Server access to the cluster. Its methods are called concurrently.
type Source interface {
	// Members lists the nodes that are not retired, including this one. It waits briefly at most.
	Members(ctx context.Context) []Member
	// Assessment returns the cluster's assessment, or nil if there is none yet. It may wait as
	// long as given for a newer one. The caller must not modify it.
	Assessment(ctx context.Context, wait time.Duration) *health.Assessment
	// Report returns a node's report, without the events and lists that the caller has.
	Report(ctx context.Context, m Member, have Have) (*Report, error)
	// Events returns all events of a node whose Seq is above after.
	Events(ctx context.Context, m Member, after uint64) ([]events.Event, error)
	// Detail describes a log. If there is no such log, it returns a *NoLog.
	Detail(ctx context.Context, name string) (*Detail, error)
}

// NoLog is the error for a name that no log has.
type NoLog struct {
	Name    string   `json:"name"`
	Similar []string `json:"similar"` // some logs whose names contain Name, in any case
	// More means that further names contain it, and Unfinished that not all names were searched.
	More       bool `json:"more,omitempty"`
	Unfinished bool `json:"unfinished,omitempty"`
}

func (e *NoLog) Error() string { return fmt.Sprintf("there is no log %.80q", e.Name) }

// Config configures a Server.
type Config struct {
	// Wholes, if not nil, maps those of the logs that are parts to their wholes. It waits briefly
	// at most.
	Wholes func(ctx context.Context, logs []string) map[string]string

	Source        Source
	Cluster, Node string
	Prices        cost.Prices
	// Allowed reports whether a request's credentials are still valid. A stream ends once they are
	// not.
	Allowed func(*http.Request) bool
	// Tick is the interval between views. Default 1 s.
	Tick time.Duration
}

// Server serves the data below Path; see WithPage. The caller checks the method and the
// credentials.
type Server struct {
	cfg              Config
	ctx              context.Context
	stop             context.CancelFunc
	running          sync.WaitGroup
	streams, queries chan struct{}

	mu         sync.Mutex
	viewers    int
	looked     bool // somebody has come since the last tick
	collecting bool
	frame      *frame        // nil unless collecting
	changed    chan struct{} // closed when frame changes
}

// frame is a view in the forms in which it is sent. It is immutable.
type frame struct {
	id, previous int64 // delta applies to the frame with the id previous
	measured     bool
	whole        func() []byte
	delta        []byte
}

// NewServer returns a server. It starts no goroutine until somebody looks.
func NewServer(cfg Config) *Server {
	if cfg.Tick == 0 {
		cfg.Tick = time.Second
	}
	s := &Server{cfg: cfg, changed: make(chan struct{}),
		streams: make(chan struct{}, maxStreams), queries: make(chan struct{}, maxQueries)}
	s.ctx, s.stop = context.WithCancel(context.Background())
	return s
}

// Close tells the viewers that the server stops, and waits until the collection has ended.
func (s *Server) Close() {
	s.mu.Lock()
	s.stop()
	s.mu.Unlock()
	s.running.Wait()
}

// ServeHTTP serves one request.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	protect(w.Header())
	extendDeadline(w)
	switch r.URL.Path {
	case ViewPath:
		s.serveView(w, r)
	case StreamPath:
		limited(w, s.streams, func() { s.serveStream(w, r) })
	case LogPath:
		limited(w, s.queries, func() { s.serveLog(w, r) })
	case EventsPath:
		limited(w, s.queries, func() { s.serveEvents(w, r) })
	default:
		http.NotFound(w, r)
	}
}

// extendDeadline bounds the next write, so that a viewer that stops reading frees its resources.
func extendDeadline(w http.ResponseWriter) {
	// An error means that the connection has no deadlines, as with a response recorder.
	_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(writeTimeout))
}

func limited(w http.ResponseWriter, slots chan struct{}, serve func()) {
	select {
	case slots <- struct{}{}:
		defer func() { <-slots }()
		serve()
	default:
		w.Header().Set("Retry-After", "1")
		http.Error(w, "this node has too many viewers; try again, or use another node", http.StatusTooManyRequests)
	}
}

func writeJSON(w http.ResponseWriter, v any) {
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(v) // fails only if the viewer has left
}

// watch registers a viewer, and starts the collection if necessary.
func (s *Server) watch() (leave func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.viewers, s.looked = s.viewers+1, true
	if !s.collecting && s.ctx.Err() == nil {
		s.collecting = true
		s.running.Go(s.collect)
	}
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.viewers--
	}
}

// next waits for a frame that satisfies ok. It returns nil if the viewer or the server leaves.
func (s *Server) next(ctx context.Context, ok func(*frame) bool) *frame {
	for s.ctx.Err() == nil && ctx.Err() == nil {
		s.mu.Lock()
		f, changed := s.frame, s.changed
		s.mu.Unlock()
		if f != nil && ok(f) {
			return f
		}
		select {
		case <-changed:
		case <-ctx.Done():
		case <-s.ctx.Done():
		}
	}
	return nil
}

// collect publishes a frame at each tick, until nobody looks.
func (s *Server) collect() {
	ctx, cancel := context.WithCancel(s.ctx)
	c := newCollector(&s.cfg)
	defer c.asking.Wait()
	defer cancel()
	ticker := time.NewTicker(s.cfg.Tick)
	defer ticker.Stop()
	var e encoder
	for idle := 0; ; {
		f := e.encode(c.view(ctx))
		s.mu.Lock()
		if idle++; s.viewers > 0 || s.looked {
			idle, s.looked = 0, false
		}
		if idle > lingerTicks || ctx.Err() != nil {
			s.frame, s.collecting = nil, false // the next viewer must not get an old frame
			s.mu.Unlock()
			return
		}
		close(s.changed)
		s.frame, s.changed = f, make(chan struct{})
		s.mu.Unlock()
		select {
		case <-ticker.C:
		case <-ctx.Done():
		}
	}
}

// encoder turns successive views into frames.
type encoder struct {
	id   int64
	sent map[string][]byte
}

func (e *encoder) encode(v *View) *frame {
	// Ids follow the clock, so that a page cannot resume with the id of another process.
	f := &frame{id: max(e.id+1, v.Time.UnixMicro()), previous: e.id, measured: v.Numbers.Measured && v.Health != nil,
		whole: sync.OnceValue(func() []byte { return marshal(v) })}
	if e.id = f.id; e.sent == nil {
		e.sent = make(map[string][]byte)
	}
	f.delta = fmt.Appendf(nil, `{"time":%s`, marshal(v.Time))
	for name, value := range map[string]any{"headline": v.Headline, "protection": v.Protection, "numbers": v.Numbers,
		"nodes": v.Nodes, "latency": v.Latency, "logs": v.Logs, "bill": v.Bill, "events": v.Events,
		"health": v.Health, "points": v.History[max(0, len(v.History)-1):]} {
		if text := marshal(value); !bytes.Equal(text, e.sent[name]) {
			e.sent[name], f.delta = text, fmt.Appendf(f.delta, `,%q:%s`, name, text)
		}
	}
	f.delta = append(f.delta, '}')
	return f
}

func marshal(v any) []byte {
	text, err := json.Marshal(v)
	if err != nil {
		return []byte("null") // a wrong report must not stop the node that shows it
	}
	return text
}

func (s *Server) serveView(w http.ResponseWriter, r *http.Request) {
	defer s.watch()()
	patience := time.Now().Add(queryTimeout)
	f := s.next(r.Context(), func(f *frame) bool {
		return f.measured || !r.URL.Query().Has("measured") || time.Now().After(patience)
	})
	if f == nil {
		http.Error(w, "the node is stopping", http.StatusServiceUnavailable)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	_, _ = w.Write(f.whole()) // fails only if the viewer has left
}

// serveStream sends no separate pings, because it sends a frame every second.
func (s *Server) serveStream(w http.ResponseWriter, r *http.Request) {
	defer s.watch()()
	w.Header().Set("Content-Type", "text/event-stream")
	w.Header().Set("X-Accel-Buffering", "no") // or nginx would hold the frames back

	last, _ := strconv.ParseInt(r.Header.Get("Last-Event-ID"), 10, 64) // 0 gets the whole view
	for {
		f := s.next(r.Context(), func(f *frame) bool { return f.id != last })
		extendDeadline(w)
		if f == nil {
			if s.ctx.Err() != nil {
				fmt.Fprint(w, "event: stopped\ndata: {}\n\n")
			}
			return
		}
		if !s.cfg.Allowed(r) {
			return
		}
		if last != 0 && last == f.previous {
			fmt.Fprintf(w, "id: %d\nevent: delta\ndata: %s\n\n", f.id, f.delta)
		} else {
			fmt.Fprintf(w, "retry: 1000\nid: %d\nevent: view\ndata: %s\n\n", f.id, f.whole())
		}
		if last = f.id; http.NewResponseController(w).Flush() != nil {
			return
		}
	}
}

// LogReply is the reply of LogPath. One field is set. An unknown name is an answer to a search, so
// it has status 200 too.
type LogReply struct {
	Log     *Detail `json:"log,omitempty"`
	Missing *NoLog  `json:"missing,omitempty"`
}

func (s *Server) serveLog(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithTimeout(r.Context(), queryTimeout)
	defer cancel()
	var reply LogReply
	var err error
	if reply.Log, err = s.cfg.Source.Detail(ctx, r.URL.Query().Get("name")); err != nil &&
		!errors.As(err, &reply.Missing) {
		http.Error(w, "cannot read the log's metadata: "+err.Error(), StatusNoMetadata)
		return
	}
	writeJSON(w, reply)
}

// EventList holds the events of all nodes. An occurrence that several nodes saw appears once for
// each of them; see events.Merge.
type EventList struct {
	Events    []events.Event    `json:"events"`
	Silent    map[string]string `json:"silent,omitempty"` // why a node's events are missing, by node
	Addresses []string          `json:"addresses"`        // of all nodes
}

func (s *Server) serveEvents(w http.ResponseWriter, r *http.Request) {
	after := make(map[string]uint64)
	for _, text := range r.URL.Query()["after"] {
		node, number, _ := strings.Cut(text, ":")
		seq, err := strconv.ParseUint(number, 10, 64)
		if err != nil {
			http.Error(w, "the parameter after must have the form NODE:SEQ", http.StatusBadRequest)
			return
		}
		after[node] = seq
	}
	members := s.cfg.Source.Members(r.Context())
	ctx, cancel := context.WithTimeout(r.Context(), askTimeout)
	defer cancel()
	list := EventList{Silent: make(map[string]string)}
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, m := range members {
		list.Addresses = append(list.Addresses, m.Address)
		wg.Go(func() {
			got, err := s.cfg.Source.Events(ctx, m, after[m.Name])
			mu.Lock()
			defer mu.Unlock()
			if list.Events = append(list.Events, reportedBy(m.Name, got)...); err != nil {
				list.Silent[m.Name] = err.Error()
			}
		})
	}
	wg.Wait()
	s.cfg.nameWholes(r.Context(), list.Events, nil)
	writeJSON(w, list)
}

// reportedBy sets the reporter of the events, because a node must not speak for another.
func reportedBy(node string, list []events.Event) []events.Event {
	for i := range list {
		list[i].Reporter = node
	}
	return list
}

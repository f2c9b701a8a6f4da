package report

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/btrlog/btrlog/internal/cluster/survey"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/node/respond"
	"github.com/btrlog/btrlog/internal/protocol"
)

const (
	// StartCheckPath serves a StartCheck as JSON.
	StartCheckPath = "/btrlog/v1/start-check"
	// startCheckTimeout bounds a StartCheck, unless Config.StoreGrace is shorter.
	startCheckTimeout = 15 * time.Second
	// startCheckPause separates two checks. Each writes to the object store, and a credential that
	// may only monitor can ask for one.
	startCheckPause = 250 * time.Millisecond
)

// StartCheck says why a running node could not start again. Its fields are empty if it could.
type StartCheck struct {
	Store       string `json:"store,omitempty"`
	Credentials string `json:"credentials,omitempty"`
	Disks       string `json:"disks,omitempty"`
}

// ServeStartCheck checks whether the node could start again.
func (rep *Reporter) ServeStartCheck(w http.ResponseWriter, _ *http.Request) {
	respond.JSON(w, rep.checkStart())
}

// startChecks lets all callers that arrive before a check begins share it.
type startChecks struct {
	mu    sync.Mutex
	next  func() StartCheck // nil once that check has begun
	began time.Time         // of the latest check
}

// checkStart returns the result of a check that began after the call.
func (rep *Reporter) checkStart() StartCheck {
	c := &rep.startChecks
	c.mu.Lock()
	if c.next == nil {
		due := c.began.Add(startCheckPause)
		c.next = sync.OnceValue(func() StartCheck {
			time.Sleep(time.Until(due))
			c.mu.Lock()
			c.next = nil
			c.began = time.Now()
			c.mu.Unlock()
			ctx, cancel := context.WithTimeout(context.Background(), min(startCheckTimeout, rep.cfg.StoreGrace))
			defer cancel()
			return rep.cfg.CheckStart(ctx)
		})
	}
	check := c.next
	c.mu.Unlock()
	return check()
}

// refusedCredentials words a survey's refusal as the reason why a node could not start again.
var refusedCredentials = map[string]string{
	survey.Revoked: "its certificate was revoked, so the other nodes refuse it",
	survey.Expired: "its credentials have expired, so the other nodes refuse it",
}

// forbidLastStops adds the named nodes that could not start again to the verdict. Each checks for
// itself, because it has its own credentials and its own way to the store. This node's view of the
// store stands in for a node that is silent. A node whose credentials are refused
// cannot be asked, so the refusal stands in for its check.
func (rep *Reporter) forbidLastStops(ctx context.Context, s *survey.Survey, v *survey.Verdict) {
	own := sync.OnceValue(rep.checkStart)
	checks := make([]StartCheck, len(v.Nodes))
	var wg sync.WaitGroup
	for i, n := range v.Nodes {
		if n.State == "retired" || n.State == "failed" {
			continue // nobody expects it back
		}
		id := protocol.NodeID(n.Name)
		r := &s.Nodes[slices.IndexFunc(s.Nodes, func(r meta.NodeRecord) bool { return r.ID == id })]
		wg.Go(func() {
			switch c := &checks[i]; {
			case id == rep.cfg.ID:
				*c = own()
			case s.Answers[id] == nil ||
				rep.callPeerWithin(ctx, startCheckTimeout+askTimeout, r, StartCheckPath, nil, c) != nil:
				*c = StartCheck{Store: own().Store, Credentials: refusedCredentials[s.Refusal(id)]}
			}
		})
	}
	wg.Wait()
	for i, c := range checks {
		if why := cmp.Or(c.Store, c.Credentials, c.Disks); why != "" {
			v.ForbidNode(v.Nodes[i].Name, why)
		}
	}
}

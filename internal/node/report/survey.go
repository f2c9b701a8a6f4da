package report

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"strconv"
	"sync"
	"time"

	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/cluster/survey"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/network/hostnet"
	"github.com/btrlog/btrlog/internal/node/respond"
	"github.com/btrlog/btrlog/internal/protocol"
)

const (
	// ArchiveTailsPath accepts a POST with a JSON array of log IDs, from a node or an admin.
	ArchiveTailsPath = "/btrlog/v1/archive-tails"

	// MaxStatusBytes limits the size of a Status in JSON. Ten thousand logs need a few MiB.
	MaxStatusBytes = 1 << 30
	// SurveyTimeout bounds a survey that a node runs, including the wait for earlier surveys.
	SurveyTimeout = 2 * time.Minute
	// askTimeout bounds a survey's wait for one node.
	askTimeout = 5 * time.Second
)

// Survey surveys the whole cluster. It lists the logs and asks every node, so a node runs only one
// survey at a time. The node must be serving.
func (rep *Reporter) Survey(ctx context.Context) (*survey.Survey, error) {
	ctx, cancel := context.WithTimeout(ctx, SurveyTimeout)
	defer cancel()
	select {
	case rep.surveying <- struct{}{}:
		defer func() { <-rep.surveying }()
	case <-ctx.Done():
		return nil, fmt.Errorf("waiting for an earlier survey: %w", ctx.Err())
	}
	go func() {
		select {
		case <-rep.cfg.Stopping:
			cancel()
		case <-ctx.Done():
		}
	}()
	return survey.Take(ctx, survey.Config{Catalog: rep.catalog, Ask: rep.askAll, Sleep: retry.Sleep, Now: time.Now,
		Timeout: SurveyTimeout / 4, Index: rep.index})
}

// askAll requests the status of the given nodes.
func (rep *Reporter) askAll(ctx context.Context, nodes []meta.NodeRecord) (survey.Answers, error) {
	return rep.ask(ctx, nodes, rep.getFrom)
}

// getter sends a GET to a node and decodes the reply into v.
type getter func(ctx context.Context, r *meta.NodeRecord, path string, v any) error

func (rep *Reporter) getFrom(ctx context.Context, r *meta.NodeRecord, path string, v any) error {
	return rep.callPeer(ctx, r, path, nil, v)
}

// ask requests the status of nodes. If members are given, the answers may leave out the logs that
// have none of them.
func (rep *Reporter) ask(
	ctx context.Context, nodes []meta.NodeRecord, get getter, members ...protocol.Incarnation,
) (survey.Answers, error) {
	answers, own := survey.Answers{}, rep.host.Snapshot(Vitals).Incarnation
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, r := range nodes {
		if r.State == meta.Retired {
			continue
		}
		wg.Go(func() {
			var s Status
			if r.Incarnation == own {
				s = rep.BriefStatus(members...)
			} else if get(ctx, &r, BriefStatusWith(members), &s) != nil || s.Check() != nil {
				return
			}
			if s.Node == r.ID && s.Incarnation == r.Incarnation.String() {
				a := s.Answer()
				mu.Lock()
				defer mu.Unlock()
				answers[r.ID] = a
			}
		})
	}
	wg.Wait()
	return answers, ctx.Err()
}

// callPeer sends a GET to a node, or a POST if there is a body. It decodes the reply into v.
func (rep *Reporter) callPeer(ctx context.Context, r *meta.NodeRecord, path string, body []byte, v any) error {
	return rep.callPeerWithin(ctx, askTimeout, r, path, body, v)
}

func (rep *Reporter) callPeerWithin(
	ctx context.Context, limit time.Duration, r *meta.NodeRecord, path string, body []byte, v any,
) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	method := http.MethodGet
	if body != nil {
		method = http.MethodPost
	}
	req, err := http.NewRequestWithContext(ctx, method, "http://"+cmp.Or(r.HTTP, r.UDP)+path, bytes.NewReader(body))
	if err != nil {
		return err
	}
	hostnet.ResendWhileWanted(req)
	resp, err := rep.client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("node %s answers %s", r.ID, resp.Status)
	}
	if resp.TLS != nil {
		if err := auth.CheckNode(resp.TLS, string(r.ID)); err != nil {
			return err
		}
	}
	return json.NewDecoder(io.LimitReader(resp.Body, MaxStatusBytes)).Decode(v)
}

// ServeOKToStop serves the verdict on stopping the nodes in the query. A POST also has the tails of
// the logs at risk archived.
func (rep *Reporter) ServeOKToStop(w http.ResponseWriter, r *http.Request) {
	var names []protocol.NodeID
	for _, name := range r.URL.Query()["node"] {
		names = append(names, protocol.NodeID(name))
	}
	if len(names) == 0 {
		http.Error(w, "name the nodes to stop: ?node=NAME", http.StatusBadRequest)
		return
	}
	s, err := rep.Survey(r.Context())
	if err != nil {
		respond.Busy(w, err.Error())
		return
	}
	v, err := s.OKToStop(names)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	rep.forbidLastStops(r.Context(), s, v)
	if r.Method == http.MethodPost {
		rep.requestTails(r.Context(), s.Nodes, v.Blocking)
	}
	respond.JSON(w, v)
}

// requestTails asks nodes to archive the tails of the logs at risk. A node that was down never gets
// the records that it missed. Without this request, they would stay at risk until their segment is
// full or old, which may be never.
func (rep *Reporter) requestTails(ctx context.Context, nodes []meta.NodeRecord, harms []survey.Harm) {
	logs := map[protocol.NodeID][]protocol.LogID{}
	for _, h := range harms {
		for _, source := range h.Sources {
			logs[source] = append(logs[source], h.ID)
		}
	}
	rep.AskToArchive(ctx, nodes, logs)
}

// AskToArchive asks each node to archive the tails of its logs now, and logs any failure.
func (rep *Reporter) AskToArchive(
	ctx context.Context, nodes []meta.NodeRecord, logs map[protocol.NodeID][]protocol.LogID,
) {
	var wg sync.WaitGroup
	for _, r := range nodes {
		if len(logs[r.ID]) == 0 {
			continue
		}
		wg.Go(func() {
			body, _ := json.Marshal(logs[r.ID]) // numbers always encode
			if err := rep.callPeer(ctx, &r, ArchiveTailsPath, body, new(struct{})); err != nil {
				rep.cfg.Sparse.Repeat(slog.LevelWarn, string(r.ID), "cannot ask a node to archive the logs at risk",
					"node", string(r.ID), "error", err)
			}
		})
	}
	wg.Wait()
}

// serveLogStatus serves a Status that lists at most the log with the given ID.
func (rep *Reporter) serveLogStatus(w http.ResponseWriter, id string) {
	log, err := strconv.ParseUint(id, 16, 64)
	if err != nil {
		http.Error(w, "a log's ID has 16 hexadecimal digits", http.StatusBadRequest)
		return
	}
	respond.JSON(w, rep.status(statusQuery{logs: []protocol.LogID{protocol.LogID(log)}}))
}

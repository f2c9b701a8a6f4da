package postgres

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
)

// A failover is an emergency, so a setting stops it only if that saves commits. If the primary is
// gone, no refusal brings back those that did not wait for the log.

// checkSettings looks for ways in which commits do not wait for the log. The old primary is usually
// gone, so the candidate's settings stand in for its own.
func (p *promoter) checkSettings(ctx context.Context, s *Snapshot, view *serverView, peers []peer) error {
	servers := append([]peer{{p.candidate.host, view}}, peers...)
	var reasons []string
	for _, server := range servers {
		for _, f := range bypasses(server.view, server.host, p.Source) {
			reasons = append(reasons, fmt.Sprintf("%s on %s: %s", f.Check, f.Server, f.Message))
		}
	}
	settings := strings.Join(reasons, "; ")
	if settings == "" {
		return nil
	}
	if !p.AcceptUnprotected {
		if slices.ContainsFunc(servers, func(server peer) bool { return server.view.othersConfirm(p.Name) }) {
			return fmt.Errorf("%w: %s; another standby may have commits that the log lacks, so stop the old "+
				"primary, and run this command with --accept-unprotected on the standby that has the most WAL",
				ErrUnprotected, settings)
		}
		alive, err := p.oldPrimaryLives(ctx, s, view, peers)
		if err != nil {
			return err
		} else if alive {
			return fmt.Errorf("%w: %s; the old primary is alive, and would go on acknowledging such commits; "+
				"stop it and repeat this command, or add --accept-unprotected", ErrUnprotected, settings)
		}
	}
	p.Logger.Warn("commits that did not wait for the log may be lost", "settings", settings)
	return nil
}

// bypasses is commitProblems without remote_apply, which blocks commits but loses none.
func bypasses(view *serverView, h host, source Source) []Finding {
	e := strictExam(view, h, source)
	for _, level := range append([]commitLevel{view.serverLevel()}, view.partialLevels()...) {
		if !level.waits() {
			e.checkLevel(level)
		}
	}
	e.checkWaiting()
	return e.problems()
}

// othersConfirm reports whether standbys can confirm a commit without the receiver.
func (v *serverView) othersConfirm(receiver string) bool {
	names, err := v.syncNames()
	return err != nil || len(names.names) > 0 && !names.needs(receiver)
}

func (p *promoter) oldPrimaryLives(ctx context.Context, s *Snapshot, view *serverView, peers []peer) (bool, error) {
	if len(peers) > 0 {
		return true, nil
	}
	// A primary whose commits never wait can work without any receiver, so their silence proves
	// nothing. A role without pg_read_all_stats sees no status.
	if view.Settings[settingNames].Value == "" || !view.serverLevel().waits() {
		streams, err := p.candidate.query(ctx,
			"SELECT 1 FROM pg_catalog.pg_stat_wal_receiver WHERE coalesce(status, 'streaming') = 'streaming'")
		if err != nil || len(streams) > 0 {
			return true, err
		}
	}
	return s.primaryIsAlive(ctx)
}

// checkReplay refuses a standby that would not replay the WAL which it lacks, or is about to lack.
func (p *promoter) checkReplay(ctx context.Context, s *Snapshot, view *serverView) error {
	c := p.candidate
	if !c.isStandby() {
		return nil
	}
	paused, err := c.queryRow(ctx, 1, "SELECT pg_catalog.pg_is_wal_replay_paused()")
	if err != nil {
		return err
	}
	var obstacle error
	switch {
	case view.number("recovery_min_apply_delay") > 0:
		obstacle = errors.New("the standby delays its replay; set recovery_min_apply_delay = 0, reload, and try again")
	case paused[0] == "t":
		obstacle = errors.New("the standby's replay is paused; run SELECT pg_wal_replay_resume(), and try again")
	default:
		return nil
	}
	if end, err := s.lastRecordEnd(ctx, c.replayed); err != nil || end > c.replayed {
		return obstacle // Without an answer, the standby may be behind.
	}
	if alive, err := s.primaryIsAlive(ctx); err != nil || !alive {
		return err
	}
	return obstacle
}

// peer is a server and its settings.
type peer struct {
	host host
	view *serverView
}

// findPrimaries returns the hosts that answer as primaries.
func findPrimaries(ctx context.Context, hosts []host, slot string) (primaries []peer) {
	ctx, cancel := context.WithTimeout(ctx, peerPatience)
	defer cancel()
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, h := range hosts {
		wg.Go(func() {
			c, err := h.connectIfPrimary(ctx, modeControl, toolName)
			if err != nil {
				return
			}
			defer c.close()
			if view, err := c.view(ctx, slot); err == nil {
				mu.Lock()
				defer mu.Unlock()
				primaries = append(primaries, peer{h, view})
			}
		})
	}
	wg.Wait()
	return primaries
}

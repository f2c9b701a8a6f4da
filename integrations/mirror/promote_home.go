package mirror

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/pairs"
	"github.com/btrlog/btrlog/own"
)

// A copy falls behind when its home is lost, and also when only its mirror has died. The copy's
// state cannot tell these apart, so a promotion asks the home itself.

const (
	// homePatience is how long a promotion waits for one answer of the home. Silence counts as
	// loss.
	homePatience = 3 * time.Second
	// homesPatience bounds the sum of those waits, because a disaster must not wait for each log.
	homesPatience = 15 * time.Second
)

var (
	errHomeWorks = stuckf("its home answers, and would go on as a second one; 'btrlog mirror switch' moves it " +
		"without a loss, and --accept-loss promotes it all the same")
	errHomeWorksAlone = stuckf("its home answers, and would go on as a second one; 'btrlog mirror status' says what " +
		"keeps the copy from following it, and --accept-loss promotes it all the same")
)

func errHomeUnclear(err error) error {
	return stuckf("its home is not silent, but does not say whether the log works there (%v); give --from a context "+
		"that may read it, or promote it all the same with --accept-loss", err)
}

// askHomes returns, by name, the refusals of the logs that may still work in their homes.
func (p *promotion) askHomes(ctx context.Context, logs []assessment) map[string]error {
	if p.options.Source == nil && p.options.Connect == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, homesPatience)
	defer cancel()

	homes := map[string][]*assessment{}
	for i := range logs {
		s := &logs[i]
		// An unfinished promotion has made its gap already, so nothing is saved by refusing it.
		if role := s.log.Role; (role.Kind == meta.Copy || role.Kind == meta.Sealed) && !role.Orphan && p.isOfSource(s) {
			homes[role.Home] = append(homes[role.Home], s)
		}
	}

	var mu sync.Mutex
	refusals := map[string]error{}
	var asking sync.WaitGroup
	for home, logs := range homes {
		asking.Go(func() {
			for i, refusal := range p.askHome(ctx, home, logs) {
				mu.Lock()
				refusals[logs[i].log.Name] = refusal
				mu.Unlock()
			}
		})
	}
	asking.Wait()
	return refusals
}

// askHome returns a refusal or nil for each log of one home, which is given by its description.
func (p *promotion) askHome(ctx context.Context, home string, logs []*assessment) []error {
	refusals := make([]error, len(logs))
	client := p.options.Source
	if client == nil {
		connecting, cancel := context.WithTimeout(ctx, homePatience)
		defer cancel()
		var err error
		if client, err = p.options.Connect(connecting, addressesIn(home)); err != nil {
			for i := range refusals {
				refusals[i] = unlessSilent(err)
			}
			return refusals
		}
		defer func() { _ = client.Close() }() // it has only read
	}

	_ = each(ctx, logs, logsAtOnce, func(ctx context.Context, i int) error { // those not asked in time are silent
		refusals[i] = askAbout(ctx, client, logs[i])
		return nil
	})
	return refusals
}

// askAbout refuses a log if the client's cluster is its home, and enough of its nodes answer.
func askAbout(ctx context.Context, home *btrlog.Client, s *assessment) error {
	ctx, cancel := context.WithTimeout(ctx, homePatience)
	defer cancel()
	reader, err := home.OpenReader(ctx, s.log.Name)
	switch {
	case isGone(err):
		return nil
	case err != nil:
		return unlessSilent(err)
	case reader.ID() != btrlog.LogID(s.log.ID) || reader.Info().Role != btrlog.Writable:
		return nil
	}
	if _, err := reader.Tail(ctx); errors.Is(err, btrlog.ErrDataLoss) {
		return nil
	} else if err != nil {
		return unlessSilent(err)
	}
	if state := s.cause.State(); state == pairs.Diverged || state == pairs.Stray || s.log.Role.Kind == meta.Sealed {
		return errHomeWorksAlone
	}
	return errHomeWorks
}

// unlessSilent turns the failure of a question into a refusal, unless the home has not answered.
func unlessSilent(err error) error {
	if own.IsOutage(err) || errors.Is(err, context.DeadlineExceeded) {
		return nil
	}
	return errHomeUnclear(err)
}

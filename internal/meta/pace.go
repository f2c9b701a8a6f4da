package meta

import (
	"errors"

	"github.com/btrlog/btrlog/objstore"
)

// Some stores allow one write a second to an object, and refuse the others. With exponential
// backoff, a write would miss its turn by up to a second, and lose it to any caller that has waited
// less: a log's trims could keep its takeover out. So an urgent write polls at first.
const (
	// pollStep is the step of the backoff at which an urgent write stays: 40 to 80 ms.
	pollStep = 4
	// maxPolls such pauses last over two seconds. After that, the store is down rather than busy.
	maxPolls = 40
)

// pace counts the attempts of one swap.
type pace struct {
	urgent  bool
	tries   int // without the polls
	refused int // in a row
}

// failed counts a failed write. It returns the argument for Catalog.pause, or 0 for no pause.
func (p *pace) failed(err error) (step int) {
	waited := p.refused > 0
	p.refused++
	if !objstore.Retryable(err) {
		p.refused = 0
	}
	if p.urgent && p.refused > 0 && p.refused <= maxPolls && p.tries >= pollStep {
		return pollStep
	}
	p.tries++
	switch {
	case p.urgent && waited && errors.Is(err, objstore.ErrPrecondition):
		return 0 // the store takes writes again
	case p.tries == 1 && p.refused == 0:
		return 0 // the usual cause of one conflict is a single trim or a lost reply
	}
	return p.tries
}

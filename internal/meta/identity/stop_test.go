package identity

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/btrlog/btrlog/objstore"
)

// dyingProcess lets a process take so many steps, each a write to its disk or to the store. The
// first write to the store that it cannot finish stays on its way.
type dyingProcess struct {
	objstore.Store
	steps   int
	late    []func() // the writes on their way
	between func()   // runs before each step, if it is not nil
}

var errDied = errors.New("the process has died")

func (d *dyingProcess) step() error {
	if d.between != nil {
		d.between()
	}
	d.steps--
	if d.steps < 0 {
		return errDied
	}
	return nil
}

func (d *dyingProcess) Put(
	ctx context.Context, key string, body []byte, m map[string]string, c objstore.Condition,
) (objstore.Info, error) {
	if err := d.step(); err != nil {
		d.late = append(d.late, func() { _, _ = d.Store.Put(ctx, key, body, m, c) })
		return objstore.Info{}, &objstore.Error{Op: "put", Key: key, Kind: objstore.ErrDenied, Err: err}
	}
	return d.Store.Put(ctx, key, body, m, c)
}

func (d *dyingProcess) land() {
	for _, write := range d.late {
		write()
	}
}

// renewDying renews a host's record with at most so many steps.
func (p *place) renewDying(h *host, d *dyingProcess, steps int) error {
	d.steps = steps
	h.k.Dir = h.disk
	h.k.Save = func(dir Directory) error {
		err := d.step()
		if err == nil {
			h.disk = dir
		}
		return err
	}
	return h.k.Renew(p.t.Context())
}

func startDying(t *testing.T) (*place, *host, *dyingProcess) {
	p := newPlace(t)
	d := &dyingProcess{Store: p.store, steps: 100}
	p.use(d)
	h := p.blank("a", 1)
	p.must(p.start(h))
	return p, h, d
}

// A stop cancels the periodic renewal, whose write may land after the stop's own was killed.
func TestTheTrueDirectoryStartsWhereverTwoRenewalsWereCutShort(t *testing.T) {
	for first := range 4 {
		for second := range 5 {
			t.Run(fmt.Sprint(first, " then ", second), func(t *testing.T) {
				p, h, d := startDying(t)
				_ = p.renewDying(h, d, first)
				_ = p.renewDying(h, d, second)
				d.land()

				h.runs = false
				d.steps = 100
				p.must(p.start(h))
			})
		}
	}
}

func TestARenewalOutdatesEveryEarlierCopy(t *testing.T) {
	for steps := range 4 {
		p, h, d := startDying(t)
		var copies []Directory
		d.between = func() { copies = append(copies, h.disk) }
		_ = p.renewDying(h, d, steps)
		d.between()
		d.between = nil

		p.must(p.renewDying(h, d, 100))
		d.land()
		h.runs = false
		for i, older := range copies {
			p.refused(fmt.Sprintf("copy %d of a renewal with %d steps", i, steps), p.start(p.host(older)), ErrTwin)
		}
		p.must(p.start(h))
	}
}

func TestADisplacedProcessKnowsItAndLeavesTheNameAlone(t *testing.T) {
	p, h, d := startDying(t)
	d.between = func() { // in the middle of a renewal
		d.between = nil
		p.must(p.start(p.blank("a", 2)))
	}
	p.must(p.renewDying(h, d, 100))
	p.refused("a check", h.k.Verify(t.Context()), ErrDisplaced)
}

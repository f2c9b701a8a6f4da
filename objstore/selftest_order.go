package objstore

import (
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
)

// orderFolder is the same in all tests, because some stores keep a folder after its last object.
const orderFolder = "probe-order"

// orderPrefix returns the prefix of the folder and its neighbours.
func (p *prober) orderPrefix() string {
	parent, _ := path.Split(p.base)
	return parent + orderFolder
}

// orderKeys returns a key in the folder, between two that sort before and after its slash.
func (p *prober) orderKeys() []string {
	id := p.base[strings.LastIndexByte(p.base, '-')+1:]
	return []string{p.orderPrefix() + "-" + id, p.orderPrefix() + "/" + id, p.orderPrefix() + "_" + id}
}

// slashOrder checks that a slash sorts like any other byte. A store with real folders may list
// their contents first or last. The listing also has the keys of other tests.
func (p *prober) slashOrder() error {
	missing, last := p.orderKeys(), ""
	for o, err := range All(p.ctx, p.s, p.orderPrefix()) {
		// A backend that notices the disorder refuses the listing. No right is lacking, because the
		// test of the other keys has passed.
		if refusal := (*Error)(nil); errors.As(err, &refusal) && errors.Is(err, ErrDenied) && refusal.Err != nil {
			return refusal.Err
		}
		if err != nil {
			return err
		}
		if o.Key <= last {
			return fmt.Errorf("%q is listed after %q, as in a store with real folders", o.Key, last)
		}
		last = o.Key
		missing = slices.DeleteFunc(missing, func(key string) bool { return key == o.Key })
	}
	if len(missing) > 0 {
		return errNotListed
	}
	return nil
}

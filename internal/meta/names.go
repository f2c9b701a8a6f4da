package meta

import (
	"context"
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/btrlog/btrlog/objstore"
)

// maxNames guards against an endless listing. No cluster has this many logs.
const maxNames = 20_000_000

// names iterates over the names of the records in a directory, in sorted order.
//
// The store sorts by key, and so lists "a-b.json" before "a.json". Sorting each page mends that,
// except if "a.json" is on a later page. Such a name is a prefix of the page's last key, so a few
// short listings find it in time.
func (c *Catalog) names(ctx context.Context, w operation, dir, prefix string) iter.Seq2[string, error] {
	return c.namesAndOthers(ctx, w, dir, prefix, func(string) {})
}

// namesAndOthers is like names. It calls other with each file name that is no record's, before it
// yields the names of that page.
func (c *Catalog) namesAndOthers(
	ctx context.Context, w operation, dir, prefix string, other func(file string),
) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		base := c.cfg.Root + dir
		after := ""
		last := ""
		seen := 0
		probed := map[string]bool{}
		for more := true; more; {
			page, err := c.listPage(ctx, w, base+prefix, after, 0)
			if seen += len(page.Objects); err == nil && seen > maxNames {
				err = w.err(ErrCorrupt, fmt.Errorf("the listing of %s has more than %d objects and does not end",
					base, maxNames))
			}
			if err != nil {
				yield("", err)
				return
			}
			var names []string
			for _, o := range page.Objects {
				after = o.Key
				// The prefix may have matched part of ".json".
				if name, ok := RecordName(strings.TrimPrefix(o.Key, base)); ok && strings.HasPrefix(name, prefix) {
					names = append(names, name)
				} else {
					other(strings.TrimPrefix(o.Key, base))
				}
			}
			more = page.More && len(page.Objects) > 0
			file := strings.TrimPrefix(after, base)
			for n := len(prefix); more && n < len(file); n++ {
				name := file[:n]
				if name+jsonSuffix <= file || probed[name] || CheckName(name) != nil {
					continue
				}
				probed[name] = true
				// No record's key lies between this string and the name's key.
				next, err := c.listPage(ctx, w, base+prefix, base+name+".jsom~", 1)
				if err != nil {
					yield("", err)
					return
				}
				if len(next.Objects) > 0 && next.Objects[0].Key == base+name+jsonSuffix {
					names = append(names, name)
				}
			}
			slices.Sort(names)
			for _, name := range names {
				if name <= last {
					continue // found ahead of its page
				}
				last = name
				if !yield(name, nil) {
					return
				}
			}
		}
	}
}

// listPage lists one page, with retries.
func (c *Catalog) listPage(ctx context.Context, w operation, prefix, after string, limit int) (objstore.Page, error) {
	var failure error
	for try := 1; ; try++ {
		page, err := c.readPage(ctx, prefix, after, limit)
		if err == nil {
			return page, nil
		}
		failure = lastFailure(ctx, failure, err)
		if !objstore.Retryable(err) || ctx.Err() != nil || try >= maxAttempts || c.pause(ctx, try) != nil {
			return objstore.Page{}, w.err(ErrUnavailable, failure)
		}
	}
}

package doctor

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"path"
	"strings"
	"time"

	"github.com/btrlog/btrlog/internal/base/hazard"
	"github.com/btrlog/btrlog/objstore"
)

const (
	storeRounds = 5
	// slowStore is the median time of a request above which takeovers are noticeably slow.
	slowStore = 500 * time.Millisecond
)

// Store is an object store to examine. The checks write scratch objects named probe-… below Root,
// and delete them.
type Store struct {
	objstore.Store
	Root string
	// Proxied means that nodes forward the requests. A refusal then concerns only the user.
	Proxied bool
	// Foreign means that the store is a directory of another user. It is not written to, because a
	// write may create a lock file that the nodes could not open.
	Foreign bool
}

// Examine checks the store's latency and then runs the self-test, each within the limit.
func (s Store) Examine(ctx context.Context, limit time.Duration) (findings []Finding) {
	for _, c := range []struct {
		name string
		run  func(context.Context) (Finding, error)
	}{{"store_latency", s.latency}, {"store_conditions", s.conditions}} {
		if s.Foreign {
			findings = append(findings, Found(Unchecked, c.name, "%s belongs to another user", s.Store).
				WithFix("run the command as that user, or give --nodes instead of --store"))
			continue
		}
		late := Found(Problem, c.name, "the store %s did not finish the test within %v", s.Store, limit).
			WithFix("check the store and the network to it, or allow more time with --timeout")
		findings = append(findings, Within(ctx, limit, late, func(ctx context.Context) []Finding {
			f, err := c.run(ctx)
			switch {
			case err == nil:
			case ctx.Err() != nil:
				f = late
			case errors.Is(err, objstore.ErrDenied) && s.Proxied:
				f = Found(Unchecked, c.name, "the nodes do not let you write test objects: %v", err).
					WithFix("use the administrator's --credentials, or give --store")
			case errors.Is(err, objstore.ErrDenied):
				f = Found(Problem, c.name, "%v", err).
					WithFix("check the store's keys, and allow get, put, list and delete below the root")
			default:
				f = Found(Problem, c.name, "%v", err).WithFix("check the store's URL, and that the store is running")
			}
			return []Finding{f}
		})...)
	}
	return findings
}

// AdviceOnConditions is the next step for objstore.ErrBrokenCondition.
const AdviceOnConditions = "use a store that enforces If-Match and If-None-Match, and no proxy that drops them; " +
	"MinIO's releases before 2025-09-06 do not, and docs/OPERATIONS.md lists other servers under 'Object store'"

func (s Store) conditions(ctx context.Context) (Finding, error) {
	const name = "store_conditions"
	lacks, err := objstore.SelfTest(ctx, s.Store, s.Root)
	if ctx.Err() == nil && errors.Is(err, objstore.ErrBrokenCondition) {
		return Found(Problem, name, "%v; two writers could own one log", err).
			WithFix(AdviceOnConditions), nil
	}
	if found := StoreHazards(s.Store); err == nil && len(lacks) == 0 && len(found) > 0 &&
		(found[0].Name == hazard.MinIO || found[0].Name == hazard.NFS) {
		return Found(Warning, name, "%s", found[0].Why).WithFix("%s", found[0].Name.Advice()), nil
	}
	if len(lacks) == 0 || ctx.Err() != nil {
		return Found(OK, name, "%s enforced create-if-absent and replace-if-match, also when writers raced; "+
			"ranges, metadata, listings and deletion work", s.Store), cmp.Or(err, ctx.Err())
	}
	level, texts := Warning, make([]string, len(lacks))
	for i, l := range lacks {
		if texts[i] = l.Error(); l.Needed {
			level = Problem
		}
	}
	return Found(level, name, "in %s, %s", s.Store, strings.Join(texts, "; ")).
		WithFix("allow get, put, list and delete below the root, in a general-purpose bucket"), nil
}

func (s Store) latency(ctx context.Context) (Finding, error) {
	var puts, gets, lists []time.Duration
	var err error
	timed := func(samples *[]time.Duration, request func() error) {
		if began := time.Now(); err == nil {
			err = request()
			*samples = append(*samples, time.Since(began))
		}
	}
	body := make([]byte, 1024)
	for i := 0; i < storeRounds && err == nil; i++ {
		key := path.Join(s.Root, "probe-"+rand.Text()) // some stores limit the rate of writes to one key
		timed(&puts, func() error {
			_, err := objstore.Write(ctx, s, key, body, nil, objstore.IfAbsent())
			return err
		})
		timed(&gets, func() error { _, _, err := objstore.ReadAll(ctx, s.Store, key, int64(len(body))); return err })
		timed(&lists, func() error { _, err := s.List(ctx, key, "", 1); return err })
		if deleted := s.Delete(ctx, key); err == nil {
			err = deleted
		}
	}
	if err != nil {
		return Finding{}, err
	}
	put, get, list := median(puts), median(gets), median(lists)
	f := Found(OK, "store_latency", "in %s, a PUT of 1 KiB takes %v, a GET %v and a LIST %v (medians of %d)",
		s.Store, brief(put), brief(get), brief(list), storeRounds)
	f.Measured = map[string]int64{"put_us": put.Microseconds(), "get_us": get.Microseconds(),
		"list_us": list.Microseconds()}
	if max(put, get, list) > slowStore {
		f = f.raised(Warning, "every takeover waits for several requests").WithFix("use a store in the nodes' region")
	}
	return f, nil
}

package security_test

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/objstore"
)

// request is a row of the manual's table.
type request struct {
	// prepare, if not nil, changes the new log before the request.
	prepare func(*scene)
	do      action
	// stepwise means that the request changes something before the step that is refused.
	stepwise bool
	// findsTail means that the request first asks the nodes for the log's end. A client that may
	// not read repeats that until its deadline, in case it gets a new credential.
	findsTail bool
}

func (r request) run(s *scene, c *btrlog.Client, ops auth.Ops) error {
	if !r.findsTail || (need{auth.Read}).metBy(ops) {
		return r.do(s, c)
	}
	denied := func(err error) bool { return errors.Is(err, btrlog.ErrDenied) }
	return cluster.TimesOut(s.T, 100*time.Millisecond, denied, func(ctx context.Context) error {
		brief := *s
		brief.ctx = ctx
		return r.do(&brief, c)
	})
}

type action func(*scene, *btrlog.Client) error

// scene is a log with the objects of all programs beside it.
type scene struct {
	*cluster.Cluster
	ctx   context.Context
	admin *btrlog.Client
	log   btrlog.LogInfo
}

func partOf(sum string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte("salt"+"zstd"+sum))) }

const descriptor = `{"value": {"salt": "salt", "compression": "zstd", "streams": [{"parts": ["used"]}]}}`

// The objects of a scene, without the log's id. Each has the content of descriptor.
var (
	chunks  = []string{"mount/01-02-c1", "mount/01-02-m0", "kafka/1-abc-0", "proofs/1/tile/12/0/000"}
	indexes = []string{"mount/index.json", "pg/backups.json", "pg/verifications.json", "proofs/checkpoint",
		"proofs/1/checkpoint"}
	programs  = []string{"objects/data/shop/state", "objects/plain/shop/state"}
	completed = []string{
		"pg/2030a/base.tar.00000000", "pg/2030a/contents.json",
		"pg/2030b/" + partOf("used"), "pg/2030b/2030b.json",
		"pg/2030c/" + partOf("used"), "pg/2030c/2030d.json", "pg/2030c/salt.json", // resumed
	}
	unused      = []string{"pg/2030c/" + partOf("unused"), "pg/2030e/base.tar.00000000", "pg/2030f/" + partOf("used")}
	partialTile = []string{"proofs/1/tile/12/0/001.p/7"}
)

func newScene(c *cluster.Cluster, admin *btrlog.Client, name string, r request) *scene {
	s := &scene{Cluster: c, ctx: cluster.Patient(c.T), admin: admin}
	s.log = c.Create(admin, name, btrlog.LogOptions{})
	for _, names := range [][]string{chunks, indexes, programs, completed, unused, partialTile} {
		for _, name := range names {
			_, err := c.Store.Put(s.ctx, s.key(name), []byte(descriptor), nil, objstore.Always())
			cluster.Must(c.T, err)
		}
	}
	if r.prepare != nil {
		r.prepare(s)
	}
	return s
}

func (s *scene) key(name string) string {
	return strings.Replace(name, "/", "/"+s.log.ID.String()+"/", 1)
}

// state returns the versions of the log's record and of its objects.
func (s *scene) state() map[string]string {
	versions := map[string]string{}
	prefixes := []string{"logs/" + s.log.Name + "."}
	for _, folder := range []string{"mount/", "kafka/", "pg/", "proofs/", "objects/", "mirror/"} {
		prefixes = append(prefixes, s.key(folder))
	}
	for _, prefix := range prefixes {
		for o, err := range objstore.All(s.ctx, s.Store, prefix) {
			cluster.Must(s.T, err)
			versions[o.Key] = o.ETag
		}
	}
	return versions
}

func withRecords(s *scene) {
	w := s.Writer(s.admin, s.log.Name)
	cluster.Fill(s.T, w, 3)
	cluster.Must(s.T, w.Close(s.ctx))
}

func markAs(kind string) func(*scene, *btrlog.Client) error {
	return func(s *scene, c *btrlog.Client) error {
		return c.SetMark(s.ctx, s.log.Name, s.log.ID, btrlog.Mark{Kind: kind})
	}
}

func withMark(s *scene) { cluster.Must(s.T, markAs("shop")(s, s.admin)) }

func asCopy(s *scene) {
	withRecords(s)
	cluster.Must(s.T, setRole(s, s.admin))
}

func deleted(s *scene) { cluster.Must(s.T, s.admin.Delete(s.ctx, s.log.Name)) }

const backupList = `{"value": {"backups": [{"id": "2030a"}, {"id": "2030d", "home": "2030c"}], "garbage": {}}}`

// relist writes each of several indexes over one with two backups.
func relist(changes ...*strings.Replacer) action {
	return func(s *scene, c *btrlog.Client) error {
		var errs []error
		for _, change := range changes {
			withBackups(s)
			store, _ := c.ObjectStore()
			text := []byte(change.Replace(backupList))
			_, err := store.Put(s.ctx, s.key("pg/backups.json"), text, nil, objstore.Always())
			errs = append(errs, err)
		}
		if slices.Contains(errs, nil) && errors.Join(errs...) != nil {
			return fmt.Errorf("only some are refused: %v", errs)
		}
		return errs[0]
	}
}

func withBackups(s *scene) {
	_, err := s.Store.Put(s.ctx, s.key("pg/backups.json"), []byte(backupList), nil, objstore.Always())
	cluster.Must(s.T, err)
}

func (s *scene) catalogOf(c *btrlog.Client) *meta.Catalog {
	store, _ := c.ObjectStore()
	catalog, err := meta.New(store, meta.Config{Random: rand.Uint64, Now: time.Now,
		Sleep: func(ctx context.Context, _ time.Duration) error { return ctx.Err() }})
	cluster.Must(s.T, err)
	return catalog
}

func setRole(s *scene, c *btrlog.Client) error {
	seen, err := s.Catalog().Load(s.ctx, s.log.Name)
	cluster.Must(s.T, err)
	_, err = s.catalogOf(c).SetRole(s.ctx, &seen.Record, meta.Role{Kind: meta.Copy, Home: "elsewhere"}, false)
	return err
}

func maintain(s *scene, c *btrlog.Client) error {
	catalog := s.catalogOf(c)
	_, err := catalog.RaiseEpoch(s.ctx, s.log.Name, meta.Raise{Nonce: catalog.Nonce(), Maintenance: true})
	return err
}

func appendOne(s *scene, c *btrlog.Client) error {
	w, err := c.OpenWriter(s.ctx, s.log.Name, btrlog.WriterOptions{})
	if err != nil {
		return err
	}
	lsn, err := w.Append(s.ctx, []byte("stray"))
	return errors.Join(err, w.Sync(s.ctx, lsn), w.Close(s.ctx))
}

func trim(s *scene, c *btrlog.Client) error { return c.Trim(s.ctx, s.log.Name, 2) }

func hold(s *scene, c *btrlog.Client) error {
	h := btrlog.Hold{Name: "reader"}
	return errors.Join(c.SetHold(s.ctx, s.log.Name, h), c.ReleaseHold(s.ctx, s.log.Name, h))
}

func update(u btrlog.LogUpdate) action {
	return func(s *scene, c *btrlog.Client) error {
		_, err := c.UpdateLog(s.ctx, s.log.Name, u)
		return err
	}
}

// asMirror claims to be the mirror, as any client can.
func asMirror(do action) action {
	return func(s *scene, c *btrlog.Client) error { return do(s, c.As(btrlog.Mark{Kind: meta.MirrorKind(0)})) }
}

// onEach applies a request to several objects, which must all get the same answer.
func onEach(do func(ctx context.Context, store objstore.Store, key string) error, lists ...[]string) action {
	return func(s *scene, c *btrlog.Client) error {
		store, _ := c.ObjectStore()
		var allowed []string
		var last error
		for _, names := range lists {
			for _, name := range names {
				if err := do(s.ctx, store, s.key(name)); err == nil {
					allowed = append(allowed, name)
				} else {
					last = err
				}
			}
		}
		if last != nil && len(allowed) > 0 {
			return fmt.Errorf("allowed for %q, but: %v", allowed, last)
		}
		return last
	}
}

func remove(ctx context.Context, store objstore.Store, key string) error {
	return store.Delete(ctx, key)
}

func put(ctx context.Context, store objstore.Store, key string) error {
	_, err := store.Put(ctx, key, []byte(strings.ToUpper(descriptor)), nil, objstore.Always())
	return err
}

func putTwice(ctx context.Context, store objstore.Store, key string) error {
	return errors.Join(put(ctx, store, key+"-new"), put(ctx, store, key+"-new"))
}

func swap(ctx context.Context, store objstore.Store, key string) error {
	info, err := store.Head(ctx, key)
	if err == nil {
		_, err = store.Put(ctx, key, []byte("swapped"), nil, objstore.IfMatch(info.ETag))
	}
	return err
}

// replace fails only if both ways to replace an object do, and succeeds only if both do.
func replace(ctx context.Context, store objstore.Store, key string) error {
	byPut, bySwap := put(ctx, store, key), swap(ctx, store, key)
	if (byPut == nil) != (bySwap == nil) {
		return fmt.Errorf("%s: a write gives %v, but a swap %v", key, byPut, bySwap)
	}
	return byPut
}

func list(ctx context.Context, store objstore.Store, key string) error {
	_, err := store.List(ctx, key, "", 0)
	return err
}

func get(ctx context.Context, store objstore.Store, key string) error {
	_, _, err := objstore.ReadAll(ctx, store, key, 1<<10)
	if listed := list(ctx, store, key); (err == nil) != (listed == nil) {
		return fmt.Errorf("%s: a read gives %v, but a listing %v", key, err, listed)
	}
	return err
}

func sweep(ctx context.Context, store objstore.Store, key string) error {
	if err := remove(ctx, store, key); err != nil {
		return err
	}
	return list(ctx, store, key)
}

var hour = time.Hour

var requests = map[string]request{
	"read a log's metadata": {do: func(s *scene, c *btrlog.Client) error {
		_, err := c.Info(s.ctx, s.log.Name)
		return err
	}},
	"read records": {prepare: withRecords, do: func(s *scene, c *btrlog.Client) error {
		r, err := c.OpenReader(s.ctx, s.log.Name)
		if err == nil {
			_, err = r.Read(s.ctx, 1, nil)
		}
		return err
	}},
	"create a log": {do: func(s *scene, c *btrlog.Client) error {
		_, err := c.Create(s.ctx, s.log.Name+".new", btrlog.LogOptions{})
		return err
	}},
	"take a log over and append":          {prepare: withRecords, do: appendOne, stepwise: true},
	"fence a log's writer as maintenance": {prepare: withRecords, do: maintain},
	"resize a log":                        {do: update(btrlog.LogUpdate{Resize: &btrlog.Resize{Replicas: 1}})},
	"change the flush age":                {do: update(btrlog.LogUpdate{FlushAge: &hour})},
	"trim":                                {prepare: withRecords, do: trim, findsTail: true},
	"change retention":                    {do: update(btrlog.LogUpdate{RetainAge: &hour})},
	"set or release a hold":               {do: hold},
	"discard records": {prepare: withRecords, stepwise: true, do: func(s *scene, c *btrlog.Client) error {
		return c.Discard(s.ctx, s.log.Name, s.log.ID, btrlog.LostRange{From: 3, To: 3})
	}},
	"mark a log without a mark": {do: markAs("shop")},
	"change a mark":             {prepare: withMark, do: markAs("")},
	"change a role":             {do: setRole},
	"delete a log": {prepare: withRecords, stepwise: true, do: func(s *scene, c *btrlog.Client) error {
		return c.Delete(s.ctx, s.log.Name)
	}},

	"list and read objects":                       {do: onEach(get, chunks, indexes, programs, completed)},
	"add an object, or repeat that write":         {do: onEach(putTwice, chunks, programs, unused)},
	"replace an index":                            {do: onEach(replace, indexes)},
	"change a program's own object with `Update`": {do: onEach(swap, programs)},
	"replace a chunk":                             {do: onEach(replace, chunks, partialTile)},
	"replace a completed backup":                  {do: onEach(replace, completed)},
	"replace a program's own object with `Put`":   {do: onEach(put, programs)},
	"remove a chunk":                              {do: onEach(remove, chunks)},
	"remove a completed backup":                   {do: onEach(remove, completed)},
	"remove an index or a program's own object":   {do: onEach(remove, indexes, programs)},
	"remove a part that no completed backup uses": {do: onEach(remove, unused)},
	"remove a partial tile of a signer":           {do: onEach(remove, partialTile)},

	"take a backup off its index": {stepwise: true, do: relist(
		strings.NewReplacer(`{"id": "2030a"}, `, ""),
		strings.NewReplacer(`"garbage": {`, `"garbage": {"2030c": "2030-01-01T00:00:00Z"`),
		strings.NewReplacer(`"2030c"`, `"elsewhere"`),
		strings.NewReplacer("}}}", ""),
	)},
	"list and remove the objects of a deleted log": {prepare: deleted, do: onEach(sweep, chunks[:3], completed)},
	"remove the proofs of a deleted log":           {prepare: deleted, do: onEach(remove, chunks[3:])},

	"append to a read-only log":                     {prepare: asCopy, do: asMirror(appendOne), stepwise: true},
	"fence a read-only log's writer as maintenance": {prepare: asCopy, do: maintain},
	"trim a read-only log":                          {prepare: asCopy, do: asMirror(trim), findsTail: true},
	"hold a read-only log":                          {prepare: asCopy, do: hold},
	"add an object to a read-only log":              {prepare: asCopy, do: onEach(putTwice, chunks, indexes, programs)},
	"remove a chunk of a read-only log":             {prepare: asCopy, do: onEach(remove, chunks)},

	"write to the archive, or remove metadata": {do: func(s *scene, c *btrlog.Client) error {
		store, _ := c.ObjectStore()
		if err := put(s.ctx, store, s.key("arch/planted")); !errors.Is(err, objstore.ErrDenied) {
			return err
		}
		return remove(s.ctx, store, "logs/"+s.log.Name+".json")
	}},
}

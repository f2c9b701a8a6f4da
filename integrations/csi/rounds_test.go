package csi_test

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// hazard repeats calls as Kubernetes does, and kills their plugins.
type hazard struct {
	*testing.T
	random *rand.Rand
	// took is how long each kind of call takes, so that a kill can hit any part of it.
	took        map[string]time.Duration
	interrupted int
}

// call returns when a call has succeeded twice.
func (h *hazard) call(p *plugin, kind string, call func() error) {
	h.Helper()
	if took := h.took[kind]; took > 0 && h.random.IntN(3) > 0 {
		killed := make(chan struct{})
		time.AfterFunc(time.Duration(h.random.Int64N(int64(took))), func() {
			p.restart()
			close(killed)
		})
		if call() != nil {
			h.interrupted++
		}
		<-killed
	} else {
		began := time.Now()
		h.succeed(kind, call)
		h.took[kind] = time.Since(began)
	}
	h.succeed(kind, call)
	h.succeed(kind, call)
}

// succeed tolerates only the errors after which Kubernetes must call again.
func (h *hazard) succeed(kind string, call func() error) {
	h.Helper()
	wait.Until(h, wait.Patience, func() string {
		err := call()
		if !slices.Contains([]codes.Code{codes.OK, codes.Unavailable, codes.Aborted}, status.Code(err)) {
			h.Fatalf("%s: %v", kind, err)
		}
		if err != nil {
			return fmt.Sprintf("%s: %v", kind, err)
		}
		return ""
	})
}

// made returns the id that every successful call must return.
func (h *hazard) made(p *plugin, kind string, call func() (string, error)) (id string) {
	h.Helper()
	h.call(p, kind, func() error {
		got, err := call()
		if err == nil && id != "" && got != id {
			h.Fatalf("%s has returned %s, and then %s", kind, id, got)
		}
		if err == nil {
			id = got
		}
		return err
	})
	return id
}

func TestRoundsLeaveNothing(t *testing.T) {
	r := newRig(t)
	m := r.machine("m1")
	h := &hazard{T: t, random: rand.New(rand.NewPCG(*seed, 0)), took: map[string]time.Duration{}}
	use := func(id string, work func(dir string)) {
		h.call(m.plugin, "publish", func() error { return r.publish(cluster.Patient(t), m, id, "pod") })
		work(m.pod("pod"))
		h.call(m.plugin, "unpublish", func() error { return m.unpublish(id, "pod") })
	}
	for round := range *rounds {
		name := fmt.Sprint("pvc-", round)
		ids := []string{h.made(r.controller, "create", func() (string, error) { return r.try(r.order(name, "")) })}
		use(ids[0], func(dir string) { must(t, put(dir, "file", name)) })
		if round%2 == 0 {
			snapshot := func() (string, error) { return r.snapshot(fmt.Sprint("snapshot-", round), ids[0]) }
			ids = append(ids, h.made(r.controller, "snapshot", snapshot))
		}
		if round%4 < 2 {
			clone := func() (string, error) { return r.try(r.order(name+"-clone", ids[len(ids)-1])) }
			ids = append(ids, h.made(r.controller, "clone", clone))
			use(ids[len(ids)-1], func(dir string) { wantContent(t, dir, "file", name) })
		}
		for _, i := range h.random.Perm(len(ids)) {
			h.call(r.controller, "delete", func() error { return r.delete(ids[i]) })
		}
	}
	t.Logf("%d rounds; %d calls were cut short", *rounds, h.interrupted)
	if h.interrupted == 0 {
		t.Error("no kill has hit a call")
	}
	r.wantNothingLeft(m)
}

// mayStay matches the tombstones of logs, and what belongs to the cluster.
var mayStay = regexp.MustCompile(`^((logs|ids|deleted|nodes|ensembles|index|clock|audit|events)/|[\w-]+\.json$)`)

func (r *rig) wantNothingLeft(m *machine) {
	r.t.Helper()
	wait.Until(r.t, wait.Patience, func() string {
		secrets, _ := filepath.Glob(filepath.Join(r.dir, "secret-*")) // the pattern is valid
		left := slices.Concat(m.mounts(r.t), m.daemons(), secrets)
		for _, dir := range []string{"run", "cache", "pods"} {
			entries, err := os.ReadDir(filepath.Join(m.dir, dir))
			must(r.t, err)
			for _, entry := range entries {
				left = append(left, filepath.Join(dir, entry.Name()))
			}
		}
		return strings.Join(append(left, slices.DeleteFunc(r.keys(), mayStay.MatchString)...), "\n")
	})
	for log, err := range r.Client().Logs(cluster.Patient(r.t), "") {
		must(r.t, err)
		r.t.Errorf("log %s is left", log.Name)
	}
}

func (r *rig) keys() (keys []string) {
	for after := ""; ; {
		page, err := r.Store.List(cluster.Patient(r.t), "", after, 1000)
		must(r.t, err)
		for _, object := range page.Objects {
			after = object.Key
			keys = append(keys, object.Key)
		}
		if !page.More {
			return keys
		}
	}
}

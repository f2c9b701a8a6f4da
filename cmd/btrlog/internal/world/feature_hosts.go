package world

import (
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/node/datadir"
	"github.com/btrlog/btrlog/lst"
	"github.com/btrlog/btrlog/lst/vfs"
)

const (
	// redialedWithin is the time in which every program must have replaced its dead connections.
	redialedWithin = time.Minute
	// heardWithin is enough time for the other nodes to hear what a node has synced.
	heardWithin = 3 * time.Second
)

// hostFeatures are the mishaps of firewalls and hypervisors.
func hostFeatures() []feature {
	return []feature{{
		name:    "dead-connections",
		faults:  true,
		actions: []action{{name: "silence", generate: func(*dice) string { return "" }, run: silence}},
	}, {
		name:    "rollbacks",
		faults:  true,
		runbook: snapshotAndRollBack,
		actions: []action{{name: "snapshot", run: takeSnapshot}, {name: "roll-back", run: rollBack}},
	}}
}

// silence makes all open connections lose their packets. Nobody ends this fault, so the programs
// must get over it by themselves.
func silence(w *world, _ line) {
	for _, r := range w.regions {
		w.troubles.begin(trouble{kind: silenced, region: r, ended: time.Now().Add(redialedWithin - aftermath)})
	}
	w.network.Silence()
}

// outlastsSilence reports whether a silence explains a writer's slow commits. A program learns of
// a dead connection by using it, so the writer goes on for as long as it may take to replace them.
func (w *world) outlastsSilence(wr *writer, size int) bool {
	if !slices.ContainsFunc(w.troubles.since(w.began), func(fault trouble) bool { return fault.kind == silenced }) {
		return false
	}
	for end := time.Now().Add(redialedWithin); time.Now().Before(end); {
		began := time.Now()
		if err := w.commit(wr, size); err != nil {
			w.judgeOutage(wr.user, wr.place, began, err)
			return true
		}
		if time.Since(began) <= promptCommit {
			return true
		}
	}
	return false
}

// snapshotAndRollBack may also make the rolled-back node one of only two that had a log's last
// records, and let the next writer meet only the others.
func snapshotAndRollBack(d *dice) []string {
	region := d.region()
	order := d.Perm(d.setup.nodes)
	rolled, behind, witness := nodeName(region, order[0]), nodeName(region, order[1]), nodeName(region, order[2])
	damage := d.maybe(flag("damaged", 1+d.IntN(8)))
	if d.oneIn(2) {
		return []string{words("snapshot", rolled), words("roll-back", rolled, d.maybe("--killed"), damage)}
	}

	log := d.log()
	story := []string{
		words("append alice", region, log, "--count=5"),
		words("snapshot", rolled),
		words("stop", behind),
		words("append alice", region, log, "--count=5"),
		words("crash alice", region),
		words("roll-back", rolled, "--killed", damage),
		words("kill-node", witness),
		words("start", behind),
		words("append bob", region, log),
		words("start", witness),
	}
	return []string{strings.Join(story, "\n")}
}

// image is the content of a disk at one moment.
type image struct {
	files    *vfs.Mem
	identity []byte // the world keeps it in a real file
}

func (m *machine) images() (images []image, _ error) {
	for _, d := range m.disks {
		identity, err := os.ReadFile(filepath.Join(d.dir, datadir.IdentityName))
		if err != nil {
			return nil, err
		}
		images = append(images, image{files: d.mem.Clone(), identity: identity})
	}
	return images, nil
}

// install replaces the disks of a halted machine.
func (m *machine) install(images []image) {
	for i, d := range m.disks {
		d.mem = images[i].files
		parsed(0, os.WriteFile(filepath.Join(d.dir, datadir.IdentityName), images[i].identity, 0o600))
	}
}

func takeSnapshot(w *world, l line) {
	m := w.machine(l.word(0))
	m.snapshot, _ = m.images() // a node that has never started has nothing to roll back to
}

// rollBack is "roll-back NODE". The node stops, or is killed, and starts on its snapshot. If it
// refuses that, the operator puts the original back, as the error says. With --damaged=N, a record
// of the snapshot is damaged too.
func rollBack(w *world, l line) {
	m := w.machine(l.word(0))
	if m.snapshot == nil || !m.isBooted() || !w.canNoticeRollback(m) {
		return
	}
	how := inOrder
	if l.has("killed") {
		how = killed
		<-time.After(heardWithin)
	}

	w.begin(forgetful, m)
	w.halt(m, how)
	original := parsed(m.images())
	m.install(m.snapshot)
	m.snapshot = nil
	if l.has("damaged") {
		m.damageRecord(l.number("damaged", 1))
	}
	m.boot()
	if !awaits(m.serving, userPatience) {
		w.halt(m, killed)
		m.install(original)
	} else if how == inOrder && !m.isRetired() {
		w.fail(Durability, "the node %s serves from a snapshot that predates its stop", m.name)
	}
	w.boot(m)
}

// damageRecord flips a bit in the nth record of each shard of a halted machine. It counts on from
// the first one if there are fewer.
func (m *machine) damageRecord(n int) {
	for i, d := range m.disks {
		shard := filepath.Join(d.dir, fmt.Sprint("shard-", i))
		places := recordPlaces(d.mem, shard)
		if len(places) == 0 {
			continue
		}

		at := places[(n-1)%len(places)]
		path := filepath.Join(shard, fmt.Sprintf("%08x.lst", at.Segment))
		content := parsed(d.mem.ReadFile(path))
		content[at.Offset] ^= 1
		d.mem.WriteFile(path, content)
	}
}

func recordPlaces(files *vfs.Mem, shard string) (places []lst.Location) {
	store, err := lst.OpenReadOnly(shard, lst.Options{FS: files.Clone()})
	if err != nil {
		return nil // the shard is elsewhere, or damaged already
	}
	defer func() { _ = store.Close() }() // it was only read

	view := store.View()
	view.Streams(nil, func(id lst.StreamID) bool {
		for records := view.Range(id, 0, math.MaxUint64); records.Next(); {
			places = append(places, parsed(view.Locate(id, records.Seq())))
		}
		return true
	})
	return places
}

// judgeRollback tests the error with which a node has ended. A false alarm would make the node
// doubt all its logs, and two of them would block those logs.
func (m *machine) judgeRollback(err error) {
	hasLostData := func(fault trouble) bool { return fault.machine == m && fault.kind == forgetful }
	if errors.Is(err, node.ErrRolledBack) && !slices.ContainsFunc(m.world.troubles.present(), hasLostData) {
		m.world.fail(Truth, "the node %s has lost nothing, but says: %v", m.name, err)
	}
}

// verifyContests looks for files of replaced records. The world makes no rollback that may go
// unnoticed, so such a file means either a loss or a false alarm.
func (w *world) verifyContests(r *region) {
	for _, m := range r.machines {
		for _, d := range m.disks {
			for _, path := range parsed(filepath.Glob(filepath.Join(d.dir, "contested", "*.export"))) {
				w.fail(Truth, "the node %s says that committed records were replaced: %s", m.name, path)
			}
		}
	}
}

// canNoticeRollback reports whether a node has what it needs for that: the bucket, and a peer that
// has heard it. Logs promise to survive a loss of data on only one node.
func (w *world) canNoticeRollback(m *machine) bool {
	isInTheWay := func(fault trouble) bool {
		return fault.machine == m || fault.kind == forgetful && fault.region == m.region
	}
	now := time.Now()
	return w.spared(place{region: m.region}, now, 1) && !slices.ContainsFunc(w.troubles.since(now), isInTheWay)
}

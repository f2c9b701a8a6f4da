package world

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	spec "github.com/container-storage-interface/spec/lib/go/csi"

	"github.com/btrlog/btrlog/integrations/csi"
	"github.com/btrlog/btrlog/integrations/mount"
	"github.com/btrlog/btrlog/internal/protocol"
)

// volumeFeatures has the calls of the CSI controller. Each names a volume or a snapshot. With
// --kill=N, the controller dies at its Nth moment, and the call is repeated after the script.
func volumeFeatures() []feature {
	volume := func(d *dice) string { return d.pick("pvc-1", "pvc-2") }
	snapshot := func(*dice) string { return "snapshot-1" }
	step := func(name string, parts ...func(*dice) string) action {
		generate := func(d *dice) (text string) {
			for _, part := range parts {
				text = words(text, part(d))
			}
			return words(text, d.seldom(flag("kill", 1+d.IntN(80))))
		}
		return action{name: name, generate: generate, run: func(w *world, l line) { claimsOf(w).call(name, l) }}
	}
	source := func(d *dice) string { return d.maybe(flag("from", d.pick("pvc-1", "snapshot-1"))) }
	fromVolume := func(d *dice) string { return flag("from", volume(d)) }
	prologue := func(d *dice) []string { return []string{"csi-create pvc-1", d.pick("files-write pvc-1", "sleep 1s")} }
	return []feature{{
		name:     "volumes",
		rare:     true,
		runbook:  lifeOfAVolume,
		prologue: prologue,
		logs:     []string{"pvc-1"},
		actions: append(fileActions(volume),
			step("csi-create", volume, source),
			step("csi-snapshot", snapshot, fromVolume),
			step("csi-delete-volume", volume),
			step("csi-delete-snapshot", snapshot)),
	}, {
		name:     "wrong-ids",
		rare:     true,
		prologue: func(d *dice) []string { return append(prologue(d), "csi-snapshot snapshot-1 --from=pvc-1") },
		logs:     []string{"pvc-1"},
		actions:  []action{step("csi-delete-volume", snapshot), step("csi-delete-snapshot", volume)},
	}}
}

func lifeOfAVolume(*dice) []string {
	return []string{
		"csi-snapshot snapshot-1 --from=pvc-1",
		"csi-create pvc-2 --from=snapshot-1",
		"csi-delete-volume pvc-1",
	}
}

// claims is what Kubernetes knows of its volumes and snapshots.
type claims struct {
	world *world
	ids   map[string]string // by name
	// since is when Kubernetes first asked for each name that does not exist yet.
	since map[string]time.Time
	// released has the names that Kubernetes has ever asked to delete, with the right call.
	released []string
	// unanswered has the last call for each name, if Kubernetes still repeats it.
	unanswered map[string]func() error
}

func claimsOf(w *world) *claims {
	volumesOf(w) // which mounts them in the end
	return programOf(w, "csi", func() *claims {
		return &claims{
			world:      w,
			ids:        map[string]string{},
			since:      map[string]time.Time{},
			unanswered: map[string]func() error{},
		}
	})
}

func (c *claims) call(name string, l line) {
	delete(c.unanswered, l.word(0))
	began := time.Now()
	err := c.attempt(name, l, l.number("kill", 0))
	if err == nil {
		return
	}
	if l.has("kill") || !c.world.calmSince(began) {
		c.unanswered[l.word(0)] = func() error { return c.attempt(name, l, 0) }
		return
	}

	id := c.ids[l.word(0)]
	if strings.HasPrefix(name, "csi-delete") && id != "" && c.isWhole(l.word(0)) {
		if missing := c.with(nil, 0, func(s server) error { return s.validate(id) }); missing != nil {
			c.world.fail(Refusal, "the deletion of %s was refused, but: %v", l.word(0), missing)
		}
	}
}

func (c *claims) isWhole(name string) bool {
	w := c.world
	// A promotion takes the controller to a region that may lack the volumes created last.
	hasArrived := w.homeFor("pvc-1").bucket.record(name) != nil
	// It returns to the first region once pvc-1 is deleted, and may find an older log of the name.
	for _, r := range w.regions {
		record := r.bucket.record(name)
		isMeant := record != nil && strings.HasSuffix(c.ids[name], record.ID.String())
		if isMeant && hasArrived && w.homeFor("pvc-1").bucket.record(name).ID != record.ID {
			return false
		}
	}
	return hasArrived && w.homeFor(name).bucket.record(name) != nil && !w.isHandedOver(name)
}

// isGivenUp reports whether Kubernetes has deleted a volume or a snapshot, or is still at it. Its
// log may stay for its forks, without its files.
func (c *claims) isGivenUp(name string) bool {
	return slices.Contains(c.released, name) && (c.ids[name] == "" || c.unanswered[name] != nil)
}

func (c *claims) attempt(call string, l line, killAt int) error {
	name := l.word(0)
	// A creation may replace what an earlier attempt has left, and a deletion may remove that.
	unfinished := slices.Collect(maps.Keys(c.since))
	if !strings.HasPrefix(call, "csi-delete") {
		unfinished = []string{name}
	}
	var consents []consent
	for _, claim := range unfinished {
		if c.ids[claim] == "" {
			consents = append(consents, consent{act: erase, log: claim}, consent{act: erase, log: hashedLog(claim)})
		}
	}
	log := cmp.Or(c.ids[name], name) // the driver's name for it begins with its kind
	rightCall := call == "csi-delete-volume" && strings.HasPrefix(log, "pvc") ||
		call == "csi-delete-snapshot" && strings.HasPrefix(log, "snapshot")
	if rightCall {
		c.released = append(c.released, name)
	}
	for _, released := range c.released { // a hidden one loses its records at once, and goes with its last fork
		if !strings.HasPrefix(released, "pvc-") && !strings.HasPrefix(released, "snapshot-") {
			released = hashedLog(released)
		}
		consents = append(consents, consent{act: erase, log: released})
		consents = append(consents, consent{act: trim, log: released, kind: mount.Kind})
	}

	return c.with(consents, killAt, func(s server) (err error) {
		if !strings.HasPrefix(call, "csi-delete") {
			return c.create(s, call, l)
		}
		if c.ids[name] != "" {
			err = s.delete(call, c.ids[name])
		}
		if err == nil && rightCall {
			delete(c.ids, name)
		}
		return err
	})
}

// hashedLog is a pattern for the log of a claim whose name Kubernetes would not choose.
func hashedLog(claim string) string { return fmt.Sprintf("*_%.16x", sha256.Sum256([]byte(claim))) }

func (c *claims) create(s server, call string, l line) error {
	name, source := l.word(0), c.ids[l.flags["from"]]
	if c.ids[name] != "" || l.has("from") && source == "" {
		return nil // Kubernetes would not call
	}
	if c.since[name].IsZero() {
		c.since[name] = time.Now()
	}
	id, err := s.create(call, name, source)
	if err != nil {
		return err
	}

	c.ids[name] = id
	c.released = slices.DeleteFunc(c.released, func(released string) bool { return released == name })
	volumesOf(c.world).inherit(logOfHandle(id), logOfHandle(source), c.since[name])
	delete(c.since, name)
	return nil
}

func logOfHandle(handle string) protocol.LogID {
	_, id, _ := strings.Cut(handle, "/")
	number, _ := strconv.ParseUint(id, 16, 64) // zero without a source
	return protocol.LogID(number)
}

// with runs a new controller, which reaches the bucket only through the nodes.
func (c *claims) with(consents []consent, killAt int, work func(server) error) error {
	w, r := c.world, c.world.homeFor("pvc-1")
	p := w.newProcess("the controller", r)
	defer p.kill()
	p.consents = consents
	p.leavesParts = true
	p.moments.Arm(killAt, p.kill)
	w.proxied.Store(p)
	defer w.proxied.Store(nil)

	cfg := csi.Controller{SecretDir: w.dir, CacheDir: w.dir, Logger: p.logger()}
	for _, m := range r.machines {
		cfg.Nodes = append(cfg.Nodes, m.address())
	}
	s := server{ControllerServer: parsed(cfg.Server()), ctx: p.ctx, secrets: map[string]string{}}
	for _, file := range []string{"ca.crt", "tls.crt", "tls.key"} {
		if w.secure {
			s.secrets[file] = string(parsed(os.ReadFile(filepath.Join(w.credentials("admin"), file))))
		}
	}
	err := work(s)
	if err != nil {
		w.note("  %s: %v", p.name, err)
	}
	return err
}

func (c *claims) owns(log string) bool {
	return strings.HasPrefix(log, "pvc-") || strings.HasPrefix(log, "snapshot-")
}

// verify repeats the calls without an answer. Each volume and snapshot must then exist.
func (c *claims) verify() {
	for _, name := range slices.Sorted(maps.Keys(c.unanswered)) {
		_ = c.unanswered[name]() // a refusal is an answer too
	}
	for name, id := range c.ids {
		if slices.Contains(c.released, name) || !c.isWhole(name) {
			continue
		}
		exists := func() error { return c.with(nil, 0, func(s server) error { return s.validate(id) }) }
		if err := c.world.eventually(recoveryLimit, exists); err != nil {
			c.world.fail(Recovery, "%s is gone for Kubernetes: %v", name, err)
		}
	}
}

// server makes the calls of Kubernetes' sidecars.
type server struct {
	spec.ControllerServer
	ctx     context.Context
	secrets map[string]string
}

func capabilities() []*spec.VolumeCapability {
	return []*spec.VolumeCapability{{
		AccessType: &spec.VolumeCapability_Mount{Mount: new(spec.VolumeCapability_MountVolume)},
		AccessMode: &spec.VolumeCapability_AccessMode{Mode: spec.VolumeCapability_AccessMode_SINGLE_NODE_WRITER},
	}}
}

func (s server) create(call, name, source string) (id string, _ error) {
	if call == "csi-snapshot" {
		reply, err := s.CreateSnapshot(s.ctx,
			&spec.CreateSnapshotRequest{Name: name, SourceVolumeId: source, Secrets: s.secrets})
		return reply.GetSnapshot().GetSnapshotId(), err
	}

	request := &spec.CreateVolumeRequest{Name: name, VolumeCapabilities: capabilities(), Secrets: s.secrets}
	if source != "" {
		request.VolumeContentSource = contentOf(source)
	}
	reply, err := s.CreateVolume(s.ctx, request)
	return reply.GetVolume().GetVolumeId(), err
}

func contentOf(source string) *spec.VolumeContentSource {
	if strings.HasPrefix(source, "snapshot") {
		from := &spec.VolumeContentSource_SnapshotSource{SnapshotId: source}
		return &spec.VolumeContentSource{Type: &spec.VolumeContentSource_Snapshot{Snapshot: from}}
	}
	from := &spec.VolumeContentSource_VolumeSource{VolumeId: source}
	return &spec.VolumeContentSource{Type: &spec.VolumeContentSource_Volume{Volume: from}}
}

func (s server) delete(call, id string) (err error) {
	if call == "csi-delete-snapshot" {
		_, err = s.DeleteSnapshot(s.ctx, &spec.DeleteSnapshotRequest{SnapshotId: id, Secrets: s.secrets})
		return err
	}
	_, err = s.DeleteVolume(s.ctx, &spec.DeleteVolumeRequest{VolumeId: id, Secrets: s.secrets})
	return err
}

// validate fails unless Kubernetes can use a volume or a snapshot.
func (s server) validate(id string) error {
	if strings.HasPrefix(id, "snapshot") {
		list, err := s.ListSnapshots(s.ctx, &spec.ListSnapshotsRequest{SnapshotId: id, Secrets: s.secrets})
		if err == nil && len(list.GetEntries()) == 0 {
			return errors.New("the snapshot is not listed")
		}
		return err
	}
	_, err := s.ValidateVolumeCapabilities(s.ctx,
		&spec.ValidateVolumeCapabilitiesRequest{VolumeId: id, VolumeCapabilities: capabilities(), Secrets: s.secrets})
	return err
}

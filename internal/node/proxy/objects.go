package proxy

import (
	"bytes"
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/auth/audit"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore"
)

// Programs keep objects beside a log, as "<folder>/<log id>/<name>". Adding one is like an append.
// Removing or replacing one destroys data as a trim does, so it needs that right. The exceptions
// are what programs do in the course of writing; see objectKind.

// objectKind says what the right to append allows on an object that exists.
type objectKind uint8

const (
	immutable   objectKind = iota // nothing
	replaceable                   // replacing it, because a node cannot tell a stranger's index from its data
	indexKind                     // replacing it
	statusKind                    // the same; that happens every few seconds, and is not audited
	scratch                       // removing it
	backupPart                    // removing or replacing it, unless a completed backup needs it
)

// proofFolder has objects that outlast their log, as evidence.
const proofFolder = "proofs"

// objectKinds describes the folders of BtrLog's own programs. The first match of "<folder>/<name>"
// wins. All other objects are replaceable.
var objectKinds = []struct {
	pattern *regexp.Regexp
	kind    objectKind
}{
	{regexp.MustCompile(`^(mount/index|pg/backups|pg/verifications|pg/verdicts)\.json$`), indexKind},
	{regexp.MustCompile(`^proofs/\d+/checkpoint$`), indexKind},
	{regexp.MustCompile(`^(proofs/checkpoint|mirror/report\.json|copies/(note|waits)\.json)$`), statusKind},
	{regexp.MustCompile(`^proofs/\d+/tile/.*\.p/\d+$`), scratch},
	{regexp.MustCompile(`^pg/[^/]+/`), backupPart},
	{regexp.MustCompile(`^(kafka|mount|pg|proofs)/`), immutable},
}

// object is a request for an object beside a log.
type object struct {
	*request
	folder, name string
	log          protocol.LogID
	logName      string // empty if no log has reserved the id
}

// besideLog returns the request as one for an object beside a log, or false if its key is of
// another class.
func (r *request) besideLog() (*object, bool) {
	class, rest := meta.Classify(r.path)
	folder := strings.TrimSuffix(strings.TrimSuffix(r.path, rest), "/")
	log, ok := logOf(rest)
	// If the store is a file system, a directory with a dot in its name could collide with the file
	// of a metadata record.
	if !ok || rest[16] != '/' || class != meta.NotMetadata || r.isNodesOwn() || strings.Contains(folder, ".") {
		return nil, false
	}
	return &object{request: r, folder: folder, name: rest[17:], log: log}, true
}

func (o *object) kind() objectKind {
	for _, k := range objectKinds {
		if k.pattern.MatchString(o.folder + "/" + o.name) {
			return k.kind
		}
	}
	return replaceable
}

// admit checks that the caller has one of ops on the log. The objects of a read-only log belong to
// the mirror, so they also need the right to delete.
func (o *object) admit(ops auth.Ops) (err error) {
	if err := o.needOn(ops, o.log.String()+"/"); err != nil {
		return err
	}
	if o.logName, err = o.nameOf(o.log); errors.Is(err, meta.ErrNotFound) {
		return nil
	}
	if err != nil || o.id.Has(auth.Delete) {
		return err
	}
	stored, err := o.catalog.Load(o.ctx, o.logName)
	switch {
	case errors.Is(err, meta.ErrNotFound):
		return nil
	case err != nil:
		return err
	case stored.Record.ID == o.log && stored.Record.Role.Kind != meta.Writable:
		return o.forbidReadOnly(o.logName)
	}
	return nil
}

func (r *request) forbidReadOnly(log string) error {
	return r.id.Forbid(fmt.Sprintf("change the read-only log %q without the operation delete", log))
}

// maySweep reports whether the caller may finish the deletion of the object's log.
func (o *object) maySweep() (bool, error) {
	if !o.id.Has(auth.Delete) || o.folder == proofFolder {
		return false, nil
	}
	if err := o.needOn(auth.Delete, o.log.String()+"/"); err != nil {
		return false, err
	}
	_, err := o.catalog.LoadByID(o.ctx, o.log)
	switch {
	case errors.Is(err, meta.ErrDeleted):
		return true, nil
	case errors.Is(err, meta.ErrNotFound): // a missing record proves no deletion
		return false, nil
	}
	return false, err
}

// mayDestroy checks the removal or replacement of an object that holds data.
func (o *object) mayDestroy(verb string) error {
	if o.id.Has(auth.Trim) {
		return nil
	}
	if o.kind() == backupPart {
		if needed, err := o.inCompletedBackup(); err != nil || !needed {
			return err
		}
	}
	return o.id.Forbid(fmt.Sprintf("%s %s of log %q without the operation trim", verb, o.path, o.logName))
}

func (o *object) mayRemove() error {
	if !o.id.Has(auth.Trim) {
		if sweeps, err := o.maySweep(); err != nil {
			return err
		} else if sweeps {
			return o.admit(auth.Delete)
		}
	}
	if err := o.admit(auth.Append | auth.Trim); err != nil || o.kind() == scratch {
		return err
	}
	return o.mayDestroy("remove")
}

func (o *object) remove() error {
	if err := o.mayRemove(); err != nil {
		return o.unchecked(err)
	}
	remove := func() error { return o.Store.Store.Delete(o.ctx, o.key) }
	return o.audited(o.event(audit.DeleteObject), remove)
}

func (o *object) event(action string) []audit.Event {
	return []audit.Event{{Action: action, Log: o.logName, Detail: o.path}}
}

// write checks and audits a write, and lets put make it. If it has stored the object itself, it
// returns the Info.
func (o *object) write(
	body []byte, metadata map[string]string, cond objstore.Condition, put func() error,
) (*objstore.Info, error) {
	if err := o.admit(auth.Append); err != nil {
		return nil, o.unchecked(err)
	}
	if err := o.mayWriteStatus(); err != nil {
		return nil, o.fail(err)
	}
	if err := o.by.Take(WrittenBytes, int64(len(body))); err != nil {
		return nil, o.fail(err)
	}
	kind := o.kind()
	if cond.IsIfAbsent() || kind == statusKind {
		return nil, put()
	}
	_, swaps := cond.Match()
	if kind != indexKind && !swaps {
		if info, stored, err := o.add(body, metadata); err != nil || stored {
			return &info, err
		}
	}
	if kind != indexKind && kind != replaceable {
		if err := o.mayDestroy("replace"); err != nil {
			return nil, o.unchecked(err)
		}
	}
	if o.folder == "pg" && o.name == "backups.json" {
		if err := o.mayRelist(body, cond); err != nil {
			return nil, o.unchecked(err)
		}
	}
	return nil, o.audited(o.event(audit.ReplaceObject), put)
}

// add tries an unconditional write without replacing anything. It reports whether the object now
// has that content, which it also does if the client repeats a write whose reply was lost.
func (o *object) add(body []byte, metadata map[string]string) (_ objstore.Info, stored bool, _ error) {
	info, created, err := objstore.Create(o.ctx, o.Store.Store, o.key, body, metadata)
	switch {
	case errors.Is(err, objstore.ErrDamaged):
		return info, false, nil
	case err != nil || created || info.Size != int64(len(body)):
		return info, created, err
	}
	if err := o.by.Take(ReadBytes, info.Size); err != nil {
		return info, false, o.fail(err)
	}
	old, info, err := objstore.ReadAll(o.ctx, o.Store.Store, o.key, info.Size)
	if objstore.Lost(err) || errors.Is(err, objstore.ErrTooLarge) {
		return info, false, nil
	}
	return info, err == nil && bytes.Equal(old, body), err
}

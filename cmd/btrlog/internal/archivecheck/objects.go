package archivecheck

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/timelimit"
	"github.com/btrlog/btrlog/own"
)

// objectTries is how often a check must find damage. A running program deletes the objects that it
// no longer needs, and a later check then begins at its newer state.
const objectTries = 3

// objectChecker checks the objects beside logs. It can check several logs at once.
type objectChecker struct {
	client      *btrlog.Client
	deep        bool
	formats     []own.Format
	listTimeout time.Duration

	looked sync.Once
	others bool // some log may have objects of a program without a format
	// inUse lists the folders in which some log may have objects.
	inUse []string
}

// narrow spares each log the search in the folders that no log uses.
func (x *objectChecker) narrow(ctx context.Context) {
	store, root := x.client.ObjectStore()
	inUse := func(folder string) bool {
		ctx, cancel := context.WithTimeout(ctx, x.listTimeout)
		defer cancel()
		page, err := store.List(ctx, root+folder+"/", "", 1)
		return err != nil || len(page.Objects) > 0 // a tenant may list only its own logs' objects
	}
	var narrowed []own.Format
	for _, f := range x.formats {
		if f.Verify == nil {
			continue
		}
		f.Recognize = nil // without a mark and without objects, a log has nothing to check
		if !inUse(f.Folder) {
			f.Folder = ""
		} else {
			x.inUse = append(x.inUse, f.Folder)
		}
		narrowed = append(narrowed, f)
	}
	x.formats = narrowed
	if inUse("objects") {
		x.inUse = append(x.inUse, "")
		x.others = x.deep
	}
}

// check adds the state of a log's objects to its verdict.
func (x *objectChecker) check(ctx context.Context, info btrlog.LogInfo, v *Verdict) error {
	defer timelimit.Pause(ctx)() // these requests have their own timeouts
	x.looked.Do(func() { x.narrow(ctx) })
	if err := x.checkReadable(ctx, info); err != nil {
		return err
	}
	formats, err := own.FormatsOf(ctx, own.Site{Client: x.client, Info: info}, x.formats)
	if err != nil || len(formats) == 0 && !x.others {
		return err
	}
	for range objectTries {
		err = x.verify(ctx, info.Name, formats)
		if !own.IsDamage(err) && !errors.Is(err, btrlog.ErrTrimmed) {
			break
		}
	}
	switch {
	case err == nil:
		v.Objects = "sound"
	case own.IsDamage(err):
		v.Objects = "damaged"
		v.Damaged = append(v.Damaged, "an object beside the log: "+err.Error())
		v.Sound = false
	case errors.Is(err, btrlog.ErrKey) && info.KeyRing == "":
		v.Objects = "not checked with a key file, because the log is not encrypted"
		v.ObjectsSkipped = true
	case errors.Is(err, btrlog.ErrKey):
		v.Objects = "not checked, because the log needs its own --key-file"
		v.ObjectsSkipped = true
	case !v.Sound:
		v.Objects = "not checked, because records are missing"
		v.ObjectsSkipped = true
	default:
		return err
	}
	return nil
}

// checkReadable looks for objects in cold storage. It needs neither a format nor the log's key.
func (x *objectChecker) checkReadable(ctx context.Context, info btrlog.LogInfo) error {
	for _, folder := range x.inUse {
		if err := own.PlainObjects(x.client, info.ID, folder).CheckReadable(ctx); err != nil {
			return err
		}
	}
	return nil
}

// verify checks what the archived records need, because only those survive the loss of the nodes.
func (x *objectChecker) verify(ctx context.Context, log string, formats []own.Format) (err error) {
	s := own.Site{Client: x.client.AcceptingLag()}
	if s.Info, err = x.client.Info(ctx, log); err != nil {
		return err
	}
	if s.Reader, err = x.client.AcceptingLag().OpenArchiveReader(ctx, log); err != nil {
		return err
	}
	if s.Tail, err = s.Reader.Tail(ctx); err != nil {
		return err
	}
	return own.Verify(ctx, s, formats, x.deep)
}

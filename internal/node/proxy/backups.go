package proxy

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/objstore"
)

// A base backup writes its parts into a directory, and then a descriptor that lists them
// (integrations/postgres/FORMAT.md). The descriptor therefore shows that a backup is complete. The
// index cannot, because whoever may append may replace it.

// maxDescriptorBytes has room for the parts of about 7 TB.
const maxDescriptorBytes = 32 << 20

// inCompletedBackup reports whether a completed backup may need the object.
func (o *object) inCompletedBackup() (bool, error) {
	home, part, _ := strings.Cut(o.name, "/")
	descriptors, err := o.descriptors(strings.TrimSuffix(o.key, part), home)
	if err != nil || len(descriptors) == 0 {
		return false, err
	}
	// Only a resumed backup has parts to spare, and it names them by a hash.
	if len(part) != 2*sha256.Size {
		return true, nil
	}
	for _, d := range descriptors {
		if d.Size > maxDescriptorBytes {
			return true, nil
		}
		if err := o.by.Take(ReadBytes, d.Size); err != nil {
			return false, err
		}
		text, _, err := objstore.ReadAll(o.ctx, o.Store.Store, d.Key, maxDescriptorBytes)
		if err != nil && !objstore.Lost(err) {
			return false, err
		}
		if !spares(text, part) {
			return true, nil
		}
	}
	return false, nil
}

// descriptors returns the descriptors in a backup's directory, perhaps some twice.
func (o *object) descriptors(dir, home string) (found []objstore.Info, _ error) {
	// These two need no listing, which may lag.
	for _, name := range []string{"contents.json", home + ".json"} {
		info, err := o.Store.Store.Head(o.ctx, dir+name)
		switch {
		case err == nil, errors.Is(err, objstore.ErrDamaged):
			found = append(found, objstore.Info{Key: dir + name, Size: info.Size})
		case !errors.Is(err, objstore.ErrNotFound):
			return nil, err
		}
	}
	// A resumed backup has an ID of its own. IDs begin with the year, and the century leaves out
	// nearly all parts.
	for info, err := range objstore.All(o.ctx, o.Store.Store, dir+home[:min(2, len(home))]) {
		if err != nil {
			return nil, err
		}
		if strings.HasSuffix(info.Key, ".json") {
			found = append(found, info)
		}
	}
	return found, nil
}

// spares reports whether a descriptor proves that its backup does not use a part. An encrypted or
// damaged one proves nothing.
func spares(descriptor []byte, part string) bool {
	type stream struct {
		Parts []string `json:"parts"`
	}
	var sealed struct {
		Value struct {
			Salt        string   `json:"salt"`
			Compression string   `json:"compression"`
			Streams     []stream `json:"streams"`
		} `json:"value"`
	}
	c := &sealed.Value
	if json.Unmarshal(descriptor, &sealed) != nil || c.Salt == "" || len(c.Streams) == 0 {
		return false
	}
	isPart := func(sum string) bool {
		name := sha256.Sum256([]byte(c.Salt + c.Compression + sum))
		return hex.EncodeToString(name[:]) == part
	}
	return !slices.ContainsFunc(c.Streams, func(s stream) bool { return slices.ContainsFunc(s.Parts, isPart) })
}

// backupIndex is what a node needs of the list of a log's backups.
type backupIndex struct {
	Value struct {
		Backups []listedBackup             `json:"backups"`
		Garbage map[string]json.RawMessage `json:"garbage"`
	} `json:"value"`
}

type listedBackup struct {
	ID   string `json:"id"`
	Home string `json:"home"`
}

func (x *backupIndex) keeps(b listedBackup) bool {
	_, unwanted := x.Value.Garbage[cmp.Or(b.Home, b.ID)]
	return !unwanted && slices.Contains(x.Value.Backups, b)
}

// mayRelist refuses an index that gives up a listed backup, unless the caller may trim. The next
// program with that right would otherwise delete the backup on this caller's word.
func (o *object) mayRelist(body []byte, cond objstore.Condition) error {
	if o.id.Has(auth.Trim) {
		return nil
	}
	text, info, err := objstore.ReadAll(o.ctx, o.Store.Store, o.key, maxDescriptorBytes)
	if objstore.Lost(err) {
		return nil
	}
	if err != nil {
		return err
	}
	if !cond.Holds(true, info.ETag) { // the caller has not seen the latest backup
		return objstore.ErrPrecondition
	}
	var old, next backupIndex
	if json.Unmarshal(text, &old) != nil {
		return nil
	}
	malformed := json.Unmarshal(body, &next) != nil
	for _, b := range old.Value.Backups {
		if malformed || old.keeps(b) && !next.keeps(b) {
			what := fmt.Sprintf("give up backup %.80q of log %q", b.ID, o.logName)
			return o.id.Forbid(what + " without the operation trim")
		}
	}
	return nil
}

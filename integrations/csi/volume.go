package csi

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/own"
)

const (
	// folder has the one object in which the driver describes a log.
	folder         = "csi"
	descriptorName = "volume.json"
	// descriptorVersion is the newest version that this release reads, and the one that it writes.
	descriptorVersion  = 1
	maxDescriptorBytes = 1 << 20
	// maxLogName leaves room for the log's id in the 128 bytes of a handle.
	maxLogName = 128 - len("/0123456789abcdef")
)

// handle is the id of a volume or a snapshot: "NAME/ID". The log's id tells it from a later log of
// the same name, and finds its objects after its deletion. A handle that a person has written for
// an existing log may be the name alone.
type handle struct {
	name string
	id   btrlog.LogID // zero if any log of that name is meant
}

var plainName = regexp.MustCompile(`^[A-Za-z0-9]([\w.-]*[A-Za-z0-9])?$`)

func handleOf(log btrlog.LogInfo) handle { return handle{name: log.Name, id: log.ID} }

// parseHandle returns false for a text that can name no log.
func parseHandle(text string) (h handle, ok bool) {
	name, id, hasID := strings.Cut(text, "/")
	number, err := strconv.ParseUint(id, 16, 64)
	h = handle{name: name, id: btrlog.LogID(number)}
	return h, plainName.MatchString(name) && len(name) <= btrlog.MaxNameBytes && (!hasID || err == nil && number != 0)
}

func (h handle) String() string {
	if h.id == 0 {
		return h.name
	}
	return h.name + "/" + h.id.String()
}

// logName returns the name of the log for a volume or a snapshot. Kubernetes' own names are kept,
// so that an operator finds the log. Any other might collide, or name another tenant.
func logName(prefix, word, requested string) string {
	isOwn := strings.HasPrefix(requested, word+"-") && !strings.Contains(requested, ".")
	if isOwn && plainName.MatchString(requested) && len(prefix+requested) <= maxLogName {
		return prefix + requested
	}
	sum := sha256.Sum256([]byte(requested))
	return fmt.Sprintf("%s%s_%x", prefix, word, sum[:16])
}

// descriptor says what a log is to the driver. It is written when the log is complete, and deleted
// last of all.
type descriptor struct {
	Version int    `json:"version"`
	Nonce   string `json:"nonce"` // keeps an ETag from repeating

	Snapshot bool      `json:"snapshot,omitempty"`
	Capacity int64     `json:"capacity"`
	Class    class     `json:"class"`
	Created  time.Time `json:"created"`
	// Source is the handle of the volume or the snapshot from which the log was made.
	Source string `json:"source,omitempty"`
	// Ancestors are the handles of the logs whose data it may share, the nearest first.
	Ancestors []string `json:"ancestors,omitempty"`
	// Hidden means that it was deleted, and that its log only stays while forks need it.
	Hidden bool `json:"hidden,omitempty"`

	// Pending has the names of the logs that calls have begun to make from this one.
	Pending []string `json:"pending,omitempty"`
	// Abandoned, which comes with Hidden, means that the log is a leftover that is being deleted.
	Abandoned bool `json:"abandoned,omitempty"`
}

// isFinished reports whether a call has completed the log. It may have been deleted since.
func (d *descriptor) isFinished() bool { return d.Version != 0 && !d.Abandoned }

// kind tells volumes from snapshots.
type kind bool

const (
	volumeKind   kind = false
	snapshotKind kind = true
)

func (k kind) String() string {
	if k == snapshotKind {
		return "snapshot"
	}
	return "volume"
}

func (d *descriptor) kind() kind { return kind(d.Snapshot) }

// volume is a log with its descriptor, whose Version is zero if it has none.
type volume struct {
	log btrlog.LogInfo
	descriptor
}

func (v *volume) handle() handle { return handleOf(v.log) }

func objectsOf(client *btrlog.Client, id btrlog.LogID) own.Objects {
	return own.PlainObjects(client, id, folder)
}

func decodeDescriptor(text []byte, failure error) (d descriptor, _ error) {
	if errors.Is(failure, objstore.ErrNotFound) {
		return d, nil
	}
	if failure != nil {
		return d, failure
	}
	if err := json.Unmarshal(text, &d); err != nil || d.Version < 1 {
		return descriptor{}, status.Errorf(codes.DataLoss, "the volume's object %s is damaged", descriptorName)
	}
	if d.Version > descriptorVersion {
		return descriptor{}, status.Errorf(codes.FailedPrecondition,
			"the volume's object %s has version %d; upgrade the driver", descriptorName, d.Version)
	}
	return d, nil
}

func readDescriptor(ctx context.Context, client *btrlog.Client, id btrlog.LogID) (descriptor, error) {
	text, _, err := objectsOf(client, id).Get(ctx, descriptorName, maxDescriptorBytes)
	return decodeDescriptor(text, err)
}

// updateDescriptor calls change, perhaps several times, and stores the result if that returns true.
func updateDescriptor(
	ctx context.Context, client *btrlog.Client, id btrlog.LogID, change func(*descriptor) bool,
) (d descriptor, err error) {
	err = objectsOf(client, id).Update(ctx, descriptorName, func(text []byte, lost error) (_ []byte, err error) {
		if d, err = decodeDescriptor(text, lost); err != nil || !change(&d) {
			return nil, err
		}
		d.Version = descriptorVersion
		d.Nonce = rand.Text()
		return json.Marshal(d)
	})
	return d, err
}

// describeOnce stores a descriptor unless the log has one, and returns the one that it has then.
func describeOnce(ctx context.Context, client *btrlog.Client, id btrlog.LogID, wanted descriptor) (descriptor, error) {
	return updateDescriptor(ctx, client, id, func(d *descriptor) bool {
		isNew := d.Version == 0
		if isNew {
			*d = wanted
		}
		return isNew
	})
}

// findVolume returns a volume or a snapshot that has not been deleted.
func findVolume(ctx context.Context, client *btrlog.Client, id string) (v volume, err error) {
	missing := status.Errorf(codes.NotFound, "there is no volume or snapshot %q", id)
	h, ok := parseHandle(id)
	if !ok {
		return v, missing
	}
	v.log, err = client.Info(ctx, h.name)
	if errors.Is(err, btrlog.ErrNotFound) || err == nil && h.id != 0 && h.id != v.log.ID {
		return v, missing
	}
	if err != nil {
		return v, err
	}
	v.descriptor, err = readDescriptor(ctx, client, v.log.ID)
	if err == nil && v.Hidden {
		return v, missing
	}
	return v, err
}

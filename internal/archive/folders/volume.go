package folders

import (
	"context"
	"encoding/json"
	"errors"
	"strings"

	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore"
)

const (
	// othersFolder has the objects of all programs that have no folder of their own.
	othersFolder = "objects"
	// volumeName is the object in which the driver for Kubernetes describes a volume.
	volumeName = "plain/csi/volume.json"
)

// volume has the fields of that description which concern a sweep.
type volume struct {
	// Hidden means that the driver has begun to delete the volume.
	Hidden bool `json:"hidden"`
	// Ancestors are the volumes whose data it may share, each as "NAME/ID".
	Ancestors []string `json:"ancestors"`
}

// others sweeps that folder. A deleted volume may be hidden until its last fork is gone, and only
// the fork's description leads the driver to it. If the driver is killed after it has deleted the
// fork's log, its next attempt needs that object.
func (w *sweep) others(ctx context.Context, id protocol.LogID) error {
	if err := w.folder(ctx, othersFolder, id, volumeName); err != nil {
		return err
	}
	key := w.prefix(othersFolder, id) + volumeName
	v, object, err := w.readVolume(ctx, key)
	if errors.Is(err, objstore.ErrNotFound) {
		return nil
	}
	if err != nil {
		return err
	}
	for _, ancestor := range v.Ancestors {
		waits, err := w.isHidden(ctx, ancestor)
		if err != nil {
			return err
		}
		if v.Hidden && waits {
			w.spare(key, "the volume "+ancestor+" waits for the driver to finish this one's deletion")
			return nil
		}
	}
	return w.removeOne(ctx, id, object)
}

// isHidden reports whether a volume exists, although the driver was asked to delete it.
func (w *sweep) isHidden(ctx context.Context, handle string) (bool, error) {
	_, text, _ := strings.Cut(handle, "/")
	id, ok := parseID(text)
	if !ok {
		return false, nil
	}
	v, _, err := w.readVolume(ctx, w.prefix(othersFolder, id)+volumeName)
	if errors.Is(err, objstore.ErrNotFound) {
		return false, nil
	}
	if err != nil || !v.Hidden {
		return false, err
	}
	deleted, err := w.isDeleted(ctx, id)
	return !deleted, err
}

// readVolume returns the zero volume for a damaged description, which is of no use to the driver.
func (w *sweep) readVolume(ctx context.Context, key string) (v volume, _ objstore.Info, _ error) {
	body, object, err := w.read(ctx, key)
	if errors.Is(err, objstore.ErrDamaged) || errors.Is(err, objstore.ErrTooLarge) {
		return volume{}, object, nil
	}
	if err == nil && json.Unmarshal(body, &v) != nil {
		return volume{}, object, nil
	}
	return v, object, err
}

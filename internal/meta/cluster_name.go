package meta

import (
	"context"
	"encoding/json"
	"errors"
	"regexp"

	"github.com/btrlog/btrlog/internal/auth/audit"
	"github.com/btrlog/btrlog/objstore"
)

// nameObject has the cluster's name. It is no field of the cluster's record, because older releases
// refuse a record with unknown fields. A name is only for people: ids decide.
const nameObject = "name.json"

var clusterNamePattern = regexp.MustCompile(`^[a-z][a-z0-9-]{0,39}$`)

type nameJSON struct {
	Format int    `json:"format"`
	Name   string `json:"name"`
}

// CheckClusterName returns an error unless a cluster may have the name.
func CheckClusterName(name string) error {
	if !clusterNamePattern.MatchString(name) {
		return errors.New("a cluster's name is a small letter, and then up to 39 small letters, digits and hyphens")
	}
	return nil
}

// ClusterName returns "" if the cluster has no usable name. So it does if the caller may not read
// the name. Errors: ErrUnavailable.
func (c *Catalog) ClusterName(ctx context.Context) (string, error) {
	var stored nameJSON
	_, usable, err := c.loadBeside(ctx, c.cfg.Root+nameObject, &stored, &stored.Format)
	if errors.Is(err, objstore.ErrDenied) {
		return "", nil
	}
	if !usable || CheckClusterName(stored.Name) != nil {
		return "", err
	}
	return stored.Name, nil
}

// SetClusterName names or renames the cluster. Errors: ErrInvalid, ErrUnavailable.
func (c *Catalog) SetClusterName(ctx context.Context, name string) error {
	if err := CheckClusterName(name); err != nil {
		return operation{op: "name", object: "the cluster"}.err(ErrInvalid, err)
	}
	_, err := c.storeBeside(ctx, c.cfg.Root+nameObject, nameJSON{Format: firstVersion, Name: name}, objstore.Always())
	return err
}

func (r *reviewer) clusterName() (Review, error) {
	var next nameJSON
	if len(r.body) > maxSmallBytes || json.Unmarshal(r.body, &next) != nil || CheckClusterName(next.Name) != nil {
		return Review{}, r.invalid("it is not the name of a cluster")
	}
	return adminReview(audit.NameCluster, next.Name), nil
}

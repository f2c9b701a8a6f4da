// Package oldlevel gives a cluster the format level of an earlier release, whose programs would
// refuse a new cluster.
package oldlevel

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"path"

	"github.com/btrlog/btrlog/objstore"
)

// Set rewrites the cluster's record. If no node has started yet, it founds the cluster. Programs
// that run keep the level that they know.
func Set(ctx context.Context, store objstore.Store, root string, level int) error {
	key := path.Join(root, "cluster.json")
	record := struct {
		ID string `json:"cluster_id"`
	}{ID: fmt.Sprintf("%016x", rand.Uint64()|1)}
	body, _, err := objstore.ReadAll(ctx, store, key, 1<<20)
	if err == nil {
		err = json.Unmarshal(body, &record)
	}
	if err != nil && !errors.Is(err, objstore.ErrNotFound) {
		return err
	}

	fields := fmt.Sprintf(`"format": 2, "level": %d`, level)
	if level == 1 {
		fields = `"format": 1`
	}
	body = fmt.Appendf(nil, `{%s, "cluster_id": %q, "write": "old"}`, fields, record.ID)
	_, err = store.Put(ctx, key, body, nil, objstore.Always())
	return err
}

package meta

import (
	"context"
	"encoding/json"
	"errors"

	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore"
)

// ExcerptsName ends a key in a copy's directory that no store has. A node that checks credentials
// answers it with what the mirrors' reports say about that copy. Whoever may read the copy thus
// learns its lag, and nothing about other logs.
const ExcerptsName = "/reports.json"

// Excerpt returns the part of a report that is about one log, which the report must speak for.
func (r *MirrorReport) Excerpt(log *LogRecord) MirrorReport {
	excerpt := MirrorReport{
		Format: r.Format, Name: r.Name, Source: r.Source, Target: r.Target, Written: r.Written, Others: r.Others,
		Ends: map[string]protocol.LSN{log.ID.String(): r.Ends[log.ID.String()]},
	}
	if entry, found := r.Find(log.Name); found {
		excerpt.Behind = []MirroredLog{entry}
	}
	return excerpt
}

// LoadExcerpts asks a node for the reports about a copy; see ExcerptsName. Errors: ErrNotFound if
// the store is not such a node, ErrCorrupt, ErrUnavailable.
func (c *Catalog) LoadExcerpts(ctx context.Context, id protocol.LogID) (reports []MirrorReport, _ error) {
	err := c.loadJSON(ctx, c.copyKey(id, ExcerptsName), maxMirrorReportBytes, &reports)
	return reports, err
}

// loadJSON reads an object that has no version of its own.
func (c *Catalog) loadJSON(ctx context.Context, key string, limit int64, into any) error {
	w := operation{op: "load", object: key}
	body, _, err := objstore.ReadAll(ctx, c.store, key, limit)
	switch {
	case errors.Is(err, objstore.ErrNotFound):
		return w.err(ErrNotFound, nil)
	case objstore.Lost(err):
		return w.err(ErrCorrupt, err)
	case err != nil:
		return w.err(ErrUnavailable, err)
	}
	if err := json.Unmarshal(body, into); err != nil {
		return w.err(ErrCorrupt, err)
	}
	return nil
}

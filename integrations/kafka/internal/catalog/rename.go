package catalog

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/kafka/internal/table"
	"github.com/btrlog/btrlog/own"
)

// suffix follows the gateways' name in that of the catalog's log.
const suffix = "-catalog"

// IsCatalog reports whether a log has the name of a catalog, and begins like one.
func IsCatalog(ctx context.Context, s own.Site) bool {
	if !strings.HasSuffix(s.Info.Name, suffix) {
		return false
	}
	first, err := s.Reader.Read(ctx, s.Info.TrimBefore, nil)
	if err == nil {
		_, err = new(table.Table).Apply(s.Info.TrimBefore, first)
	}
	return err == nil
}

// Renamer returns what a copy does to the records of a catalog, or nil for any other log. The copy
// must name the logs of its own gateways, or those would write and delete the source's.
func Renamer(source, copied string) (own.Rewrite, error) {
	from, ok := strings.CutSuffix(source, suffix)
	if !ok {
		return nil, nil
	}
	to, ok := strings.CutSuffix(copied, suffix)
	if !ok {
		return nil, fmt.Errorf("%w: the copy of a gateway's catalog must be named NAME%s, where NAME is the --name "+
			"of the gateways that will use it", btrlog.ErrInvalid, suffix)
	}
	rename := func(logs string) string { return to + strings.TrimPrefix(logs, from) }
	return func(r btrlog.Record) ([]byte, error) {
		changes, err := new(table.Table).Apply(r.LSN, r.Data)
		if err != nil {
			return nil, err
		}
		renamed := table.Changes{}
		for key, value := range changes {
			if logs, ok := strings.CutPrefix(key, orphanKey); ok {
				key = orphanKey + rename(logs)
			}
			renamed[key] = value
			if value != nil && strings.HasPrefix(key, topicKey) && key != extendedKey {
				var t Topic
				if err := json.Unmarshal(value, &t); err != nil {
					return nil, err
				}
				t.Logs = rename(t.Logs)
				renamed[key] = t
			}
			if value != nil && key == rosterKey {
				var roster Roster
				if err := json.Unmarshal(value, &roster); err != nil {
					return nil, err
				}
				roster.Gateways = nil // their epochs are those of the source's membership logs
				renamed[key] = roster
			}
		}
		return table.EncodeOne(renamed)
	}, nil
}

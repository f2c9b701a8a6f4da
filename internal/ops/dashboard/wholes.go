package dashboard

import (
	"context"

	"github.com/btrlog/btrlog/internal/cluster/events"
)

// nameWholes says in events and rows which whole their log is a part of.
func (cfg *Config) nameWholes(ctx context.Context, list []events.Event, rows []LogRow) {
	if cfg.Wholes == nil {
		return
	}
	var logs []string
	for _, e := range list {
		logs = append(logs, e.Log)
	}
	for _, row := range rows {
		logs = append(logs, row.Name)
	}

	wholes := cfg.Wholes(ctx, logs)
	for i := range list {
		list[i].Whole = wholes[list[i].Log]
	}
	for i := range rows {
		rows[i].Whole = wholes[rows[i].Name]
	}
}

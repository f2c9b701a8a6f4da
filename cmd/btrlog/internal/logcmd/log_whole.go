package logcmd

import (
	"context"
	"fmt"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/cli"
)

// belongings is the part of a description that says what belongs to the log.
type belongings struct {
	Whole        string   `json:"whole,omitempty"` // omitted unless the log is a part
	Parts        []string `json:"parts,omitempty"` // this and Missing are omitted in a part
	Missing      []string `json:"missing_parts,omitempty"`
	Needs        []string `json:"needs,omitempty"`
	NeedsObjects bool     `json:"needs_objects,omitempty"`
}

func belongingsOf(log btrlog.LogInfo, b btrlog.Belongings) belongings {
	d := belongings{NeedsObjects: log.Declared.Objects}
	for _, need := range log.Declared.Needs {
		d.Needs = append(d.Needs, need.Name)
	}
	switch {
	case !b.HasParts():
	case b.Logs[0].ID == log.ID:
		d.Parts, d.Missing = b.Parts(), b.Missing
	default:
		d.Whole = b.Logs[0].Name
	}
	return d
}

func (b belongings) printBelongings(row func(key, format string, args ...any)) {
	if b.Whole != "" {
		row("part of", "%s", b.Whole)
	}
	if len(b.Parts) > 0 {
		row("parts", "%s", cli.SomeOf(b.Parts))
	}
	if len(b.Missing) > 0 {
		row("missing parts", "%s", cli.SomeOf(b.Missing))
	}
	if len(b.Needs) > 0 {
		row("needs", "%s", cli.SomeOf(b.Needs))
	}
	if b.NeedsObjects {
		row("objects", "its records need those beside it")
	}
}

// partsCell returns the column PARTS of 'log list'. It is one word, like the other columns.
func (b belongings) partsCell() string {
	switch {
	case b.Whole != "":
		return "of:" + b.Whole
	case len(b.Missing) > 0:
		return fmt.Sprintf("%d/%d", len(b.Parts), len(b.Parts)+len(b.Missing))
	case len(b.Parts) > 0:
		return fmt.Sprint(len(b.Parts))
	}
	return "-"
}

// wholeFinder reads each whole of a listing once.
type wholeFinder map[btrlog.LogID]btrlog.Belongings

// find shows a log by itself if the others cannot be read.
func (f wholeFinder) find(ctx context.Context, client *btrlog.Client, log btrlog.LogInfo) belongings {
	b, known := f[log.ID]
	if !known {
		b, _ = client.Belongings(ctx, log)
	}
	if !known && b.HasParts() {
		for _, part := range b.Logs {
			f[part.ID] = b
		}
	}
	return belongingsOf(log, b)
}

package mirror

import (
	"cmp"
	"context"
	"slices"

	"github.com/btrlog/btrlog/internal/meta"
)

// A name stands for a whole: for the log, its parts, and all that those need. This file widens the
// choice of a command, and reach.go that of a running mirror.

func (c *side) belongingsOf(ctx context.Context, log *meta.LogRecord) (meta.Belongings, error) {
	return limited(ctx, func(ctx context.Context) (meta.Belongings, error) { return c.catalog.BelongingsOf(ctx, log) })
}

// needed returns the live logs that a need means, except those that are known.
func (c *side) needed(ctx context.Context, need meta.Ref, known func(name string) bool) ([]meta.Log, error) {
	if need.IsPattern() {
		return c.logs(ctx, need.Prefix(), func(listed meta.Listed) bool {
			return need.Matches(listed.Name, 0) && !known(listed.Name)
		})
	}
	if known(need.Name) {
		return nil, nil
	}
	log, err := c.load(ctx, need.Name)
	if err != nil || log.Record.ID == 0 || !need.Matches(need.Name, log.Record.ID) {
		return nil, err
	}
	return []meta.Log{log}, nil
}

// chosenWhole is like chosen, and adds all that belongs to those logs. It also returns the choice
// that has them all.
func (c *side) chosenWhole(ctx context.Context, names choice) ([]meta.Log, choice, error) {
	logs, err := c.chosen(ctx, names)
	if err != nil || len(names) == 0 {
		return logs, names, err
	}

	names = slices.Clone(names)
	known, asked := map[string]bool{}, map[string]bool{}
	for _, log := range logs {
		known[log.Record.Name] = true
	}
	for i := 0; i < len(logs); i++ {
		if asked[logs[i].Record.Name] {
			continue
		}
		b, err := c.belongingsOf(ctx, &logs[i].Record)
		if err != nil {
			return nil, nil, about(logs[i].Record.Name, err)
		}
		var wanted []meta.Ref
		for _, part := range b.Logs {
			asked[part.Name] = true
			wanted = append(wanted, part.Ref())
		}
		for _, ref := range append(wanted, b.Needs...) {
			more, err := c.needed(ctx, ref, func(name string) bool { return known[name] })
			if err != nil {
				return nil, nil, about(ref.Name, err)
			}
			if ref.IsPattern() || len(more) > 0 {
				names = append(names, ref.Name)
			}
			for _, log := range withoutMirrors(more) {
				known[log.Record.Name] = true
				logs = append(logs, log)
			}
		}
	}
	slices.SortFunc(logs, func(a, b meta.Log) int { return cmp.Compare(a.Record.Name, b.Record.Name) })
	return logs, names, nil
}

// lack is a log that belongs to another, but is not in the cluster.
type lack struct {
	name   string
	of     *meta.LogRecord
	isPart bool
}

// lacksOf returns what the copies among the logs lack in this cluster. Their programs could not
// open them, whatever a mirror reports.
func (c *side) lacksOf(ctx context.Context, logs []meta.Log) (lacks []lack, _ error) {
	here := map[string]bool{}
	for _, log := range logs {
		here[log.Record.Name] = true
	}
	for i := range logs {
		log := &logs[i].Record
		if log.Role.Kind == meta.Writable || log.Role.Orphan || log.Declared.Whole != (meta.Ref{}) {
			continue
		}
		b, err := c.belongingsOf(ctx, log)
		if err != nil {
			return lacks, about(log.Name, err)
		}
		if b.Logs[0].ID != log.ID {
			continue
		}
		for _, name := range b.Missing {
			lacks = append(lacks, lack{name: name, of: log, isPart: true})
		}
		for _, need := range b.Needs {
			if !need.IsPattern() && !here[need.Name] {
				lacks = append(lacks, lack{name: need.Name, of: log})
			}
		}
	}
	return lacks, nil
}

// leftBehind returns a part for each copy that is like a set's control log, if its mirror takes no
// parts and was not told to. Nothing in this cluster shows what else the home has.
func leftBehind(assessments []assessment) (lacks []lack) {
	for i := range assessments {
		s := &assessments[i]
		part, report := s.log.CheckpointsIfSet(), s.claim.Report
		if part != "" && s.isEmpty && report != nil && !report.TakesParts && !choice(report.Logs).has(part) {
			lacks = append(lacks, lack{name: part, of: s.log, isPart: true})
		}
	}
	return lacks
}

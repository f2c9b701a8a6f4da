package region

import (
	"context"
	"fmt"
	"strings"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/lab/rig/ledger"
)

const groupLog = "ordered"

var members = []string{"orders", "payments"}

// group is two logs with their writers, and the merger that gives their records one order.
type group struct{ *site }

// groupInfo is what 'btrlog group info' prints.
type groupInfo struct {
	Members []struct {
		Name    string     `json:"name"`
		Ordered btrlog.LSN `json:"ordered_through"`
		Waiting btrlog.LSN `json:"waiting"`
	} `json:"members"`
}

func (g *group) create(ctx context.Context) error {
	return inOrder(ctx,
		g.region.Does("log", "create", members[0]),
		g.region.Does("log", "create", members[1]),
		g.region.Does("group", "create", groupLog, members[0], members[1]),
		g.startMerger)
}

func (g *group) startMerger(context.Context) error {
	_, err := g.start(g.region.Command("group", "merge", groupLog))
	return err
}

func (g *group) info(ctx context.Context) (info groupInfo, err error) {
	err = g.region.decode(ctx, g.region.Command("group", "info", "--json", groupLog), &info)
	return info, err
}

// checkCuts fails if the last cut names a record that its member lacks.
func (g *group) checkCuts(ctx context.Context) error {
	info, err := g.info(ctx)
	if err != nil {
		return err
	}
	for _, m := range info.Members {
		reader, err := g.region.Client.OpenReader(ctx, m.Name)
		if err != nil {
			return err
		}
		if _, err := reader.Read(ctx, m.Ordered, nil); err != nil {
			return fmt.Errorf("a cut names LSN %d of log %s: %w", m.Ordered, m.Name, err)
		}
	}
	return nil
}

// awaitOrder waits until the merger has ordered all that the members have now.
func (g *group) awaitOrder(ctx context.Context) error {
	before, err := g.info(ctx)
	if err != nil {
		return err
	}
	return eventually(ctx, "the merger", func() error {
		now, err := g.info(ctx)
		for i, m := range now.Members {
			if goal := before.Members[i].Ordered + before.Members[i].Waiting; m.Ordered < goal {
				return fmt.Errorf("log %s is ordered through LSN %d of %d", m.Name, m.Ordered, goal)
			}
		}
		return err
	})
}

func (g *group) rows(ctx context.Context) (string, error) {
	out, err := g.region.outputOf(ctx, g.region.Command("group", "cat", groupLog))
	var rows strings.Builder
	for line := range strings.Lines(out) {
		rows.WriteString(line[strings.LastIndexByte(line, '\t')+1:])
	}
	return rows.String(), err
}

func (g *group) resume(ctx context.Context, _ arrival) (string, error) {
	if err := inOrder(ctx, g.checkCuts, g.startMerger, g.awaitOrder); err != nil {
		return "", err
	}
	return g.rows(ctx)
}

func (g *group) readCopy(ctx context.Context) (string, error) {
	if err := inOrder(ctx, g.checkCuts, g.awaitOrder); err != nil {
		return "", err
	}
	return g.rows(ctx)
}

func (g *group) connect(ctx context.Context) (ledger.Put, error) {
	var writers []*btrlog.Writer
	for _, name := range members {
		w, err := g.region.Client.OpenWriter(ctx, name, btrlog.WriterOptions{})
		if err != nil {
			return nil, err
		}
		writers = append(writers, w)
	}
	return func(ctx context.Context, id int64, value string) error {
		return Commit(ctx, writers[id%int64(len(writers))], fmt.Append(nil, id, " ", value))
	}, nil
}

func (g *group) confirm(ctx context.Context) error { return g.awaitOrder(ctx) }

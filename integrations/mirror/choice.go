package mirror

import (
	"context"
	"fmt"
	"iter"
	"path"
	"slices"
	"strings"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/pairs"
)

// Kind marks the log with which the processes of a mirror elect their leader. It is never copied.
const Kind = meta.MirrorMark

// choice is a list of patterns for names, as in [path.Match]. The empty list chooses all logs.
type choice []string

func (c choice) check() error {
	for _, pattern := range c {
		if _, err := path.Match(pattern, ""); err != nil || pattern == "" || meta.CheckOpener(pattern) != nil {
			return fmt.Errorf("%w: %q is neither the name of a log nor a pattern such as 'shop-*'",
				btrlog.ErrInvalid, pattern)
		}
	}
	return nil
}

func (c choice) has(name string) bool { return pairs.Chooses(c, name) }

// prefix returns what all chosen names begin with.
func (c choice) prefix() string {
	if len(c) == 0 {
		return ""
	}
	prefix := c[0]
	if i := strings.IndexAny(prefix, `*?[\`); i >= 0 {
		prefix = prefix[:i]
	}
	for _, pattern := range c {
		for !strings.HasPrefix(pattern, prefix) {
			prefix = prefix[:len(prefix)-1]
		}
	}
	return prefix
}

// unmatched returns an error if a pattern chooses none of the logs, which is likely a typo.
func (c choice) unmatched(names []string, where *side) error {
	for _, pattern := range c {
		if !slices.ContainsFunc(names, choice{pattern}.has) {
			return fmt.Errorf("%w: no log in %s is named %q", btrlog.ErrNotFound, where.home, pattern)
		}
	}
	return nil
}

// list yields the records of live and deleted logs whose names begin with a prefix.
func (c *side) list(ctx context.Context, prefix string) iter.Seq2[meta.Listed, error] {
	return func(yield func(meta.Listed, error) bool) {
		for cursor, more := meta.Cursor(""), true; more; more = cursor != "" {
			page, err := limited(ctx, func(ctx context.Context) (page []meta.Listed, err error) {
				page, cursor, err = c.catalog.ListLogs(ctx, prefix, cursor)
				return page, err
			})
			if err != nil {
				yield(meta.Listed{}, err)
				return
			}
			for _, listed := range page {
				if !yield(listed, nil) {
					return
				}
			}
		}
	}
}

// logs returns the live logs whose names begin with a prefix and are wanted, in order.
func (c *side) logs(ctx context.Context, prefix string, wanted func(meta.Listed) bool) ([]meta.Log, error) {
	var logs []meta.Log
	for listed, err := range c.list(ctx, prefix) {
		if err != nil {
			return nil, err
		}
		if wanted(listed) {
			logs = append(logs, meta.Log{Record: meta.LogRecord{Name: listed.Name}})
		}
	}
	err := each(ctx, logs, logsAtOnce, func(ctx context.Context, i int) (err error) {
		logs[i], err = c.load(ctx, logs[i].Record.Name)
		return err
	})
	return slices.DeleteFunc(logs, func(log meta.Log) bool { return log.Record.ID == 0 }), err
}

// chosen returns the logs that a choice names, without those of mirrors.
func (c *side) chosen(ctx context.Context, names choice) ([]meta.Log, error) {
	if err := names.check(); err != nil {
		return nil, err
	}
	logs, err := c.logs(ctx, names.prefix(), func(listed meta.Listed) bool { return names.has(listed.Name) })
	if err != nil {
		return nil, err
	}
	logs = withoutMirrors(logs)
	found := make([]string, len(logs))
	for i := range logs {
		found[i] = logs[i].Record.Name
	}
	return logs, names.unmatched(found, c)
}

func withoutMirrors(logs []meta.Log) []meta.Log {
	return slices.DeleteFunc(logs, func(log meta.Log) bool { return log.Record.Mark.Kind == Kind })
}

//go:build !nopg

package pgcmd

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/postgres"
	"github.com/btrlog/btrlog/internal/cli"
)

func listPGBackups(ctx context.Context, out io.Writer, client *btrlog.Client, log string, asJSON bool) error {
	s, err := postgres.OpenSnapshot(ctx, client.AcceptingLag(), log)
	if err != nil {
		return err
	}
	latest, _ := s.End()
	windows, err := s.RestoreWindows(ctx, latest)
	if err != nil {
		return err
	}
	if asJSON {
		return printJSONLines(out, windows)
	}

	rows := [][]string{{"ID", "SIZE", "TIMELINE", "FINISHED", "FROM", "TO"}}
	annotated := slices.ContainsFunc(windows, func(w postgres.RestoreWindow) bool {
		return w.Backup.Home != "" || windowNotes(w) != ""
	})
	if annotated {
		rows[0] = append(rows[0], "NOTES")
	}
	for _, w := range windows {
		b := w.Backup
		to := fmt.Sprintf("%v (%s)", w.To, cli.OrElse(w.Complete, "the last commit", "a gap follows"))
		row := []string{b.ID, cli.HumanBytes(b.Bytes), fmt.Sprint(b.Timeline), cli.Stamp(b.Finished),
			b.End.String(), cli.OrElse(w.To != 0, to, fmt.Sprint("unusable for timeline ", latest))}
		if annotated {
			row = append(row, cli.OrDash(windowNotes(w)))
		}
		rows = append(rows, row)
	}
	return cli.PrintRows(out, rows)
}

// windowNotes adds to backupNotes what has happened to a backup since.
func windowNotes(w postgres.RestoreWindow) string {
	var notes []string
	if failed := w.FailedVerification.Backup; failed == w.Backup.ID {
		notes = append(notes, "FAILED its verification")
	} else if failed != "" {
		notes = append(notes, "builds on a backup that FAILED its verification")
	}
	if w.Cold != "" {
		notes = append(notes, "UNREADABLE in the cold storage class "+w.Cold)
	}
	if w.Unlisted {
		notes = append(notes, "not in the index")
	}
	if own := backupNotes(w.Backup); own != "" {
		notes = append(notes, own)
	}
	return strings.Join(notes, ", ")
}

func relistPGBackups(ctx context.Context, out io.Writer, client *btrlog.Client, log string, asJSON bool) error {
	added, err := postgres.Relist(ctx, client, log)
	if err != nil {
		return err
	}
	if asJSON {
		return printJSONLines(out, added)
	}

	var text strings.Builder
	for _, b := range added {
		fmt.Fprintf(&text, "relisted backup %s\n", b.ID)
	}
	if len(added) == 0 {
		text.WriteString("no backup was relisted; one that was given up within the last hour cannot be yet\n")
	}
	_, err = io.WriteString(out, text.String())
	return err
}

func printJSONLines[T any](out io.Writer, items []T) error {
	for _, item := range items {
		if err := cli.PrintJSON(out, item); err != nil {
			return err
		}
	}
	return nil
}

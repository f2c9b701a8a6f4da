//go:build !nostreams

package streamcmd

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/streams/proof"
	"github.com/btrlog/btrlog/internal/cli"
)

func proofRecord(c *cli.Connection) *cobra.Command {
	var checkpoint, copied string
	var r btrlog.Record
	cmd := &cobra.Command{
		Use:   "record",
		Short: "Print the proof that a record is in a log",
		Long: `Print a record with the proof that a checkpoint covers it, as JSON. It reveals no other
record. If the record is trimmed, give a copy of it with --data and --position.`,
		Example: "  btrlog proof record --checkpoint orders.checkpoint --lsn 2 >record.json",
		Args:    cli.NoArgs,
	}
	f := cmd.Flags()
	f.StringVar(&checkpoint, "checkpoint", "", "`file` with the checkpoint that the verifier has")
	f.Uint64Var((*uint64)(&r.LSN), "lsn", 0, "`LSN` of the record")
	f.StringVar(&copied, "data", "", "`file` with the record's stored bytes (default: read the log)")
	f.Uint64Var((*uint64)(&r.Position), "position", 0, "`position` of the record in --data")
	cli.RefuseZero(f, "checkpoint", "lsn", "data")
	cli.AllowZero(f, "position")
	cli.AlwaysJSON(cmd)
	cmd.RunE = c.With(func(ctx context.Context, cmd *cobra.Command, client *btrlog.Client, _ []string) error {
		_, point, err := readCheckpoint("checkpoint", checkpoint)
		if err != nil {
			return err
		}
		switch {
		case r.LSN < point.First || r.LSN > point.Last:
			return cli.Usagef("--lsn must be one that the checkpoint covers: %d to %d", point.First, point.Last)
		case copied != "":
			r.Data, err = os.ReadFile(copied)
		default:
			r, err = storedRecord(ctx, client, point.Log, r.LSN)
		}
		if err != nil {
			return cli.OrElse(errors.Is(err, btrlog.ErrTrimmed), cli.Hint(err, "give a copy of it with --data"), err)
		}
		p, err := proof.Prove(ctx, client, point, r)
		if err != nil {
			return err
		}
		return cli.PrintJSON(cmd.OutOrStdout(), p)
	})
	return cmd
}

func storedRecord(ctx context.Context, client *btrlog.Client, log string, lsn btrlog.LSN) (r btrlog.Record, _ error) {
	reader, err := client.OpenReader(ctx, log)
	if err == nil {
		for r, err = range reader.ScanStored(ctx, lsn, lsn) {
			r.Data = bytes.Clone(r.Data)
		}
	}
	return r, err
}

func proofVerify(c *cli.Connection) *cobra.Command {
	var keyFile, checkpoint, record string
	var o proof.AuditOptions
	var asJSON bool
	cmd := &cobra.Command{
		Use:         "verify",
		Annotations: cli.Traits(cli.SuggestsList),
		Short:       "Check a record or a whole log against a checkpoint",
		Long: `With --record, check a proof from 'btrlog proof record'. That needs no cluster.

Otherwise, read the log and name each record that is changed, swapped or missing, and a
rollback of the store. A trim is not signed, so trimmed records count as missing unless
you pass over them with --from. The exit code is 0 only if all is as it was signed.`,
		Example: `  btrlog proof verify --public-key audit.key.pub --checkpoint orders.checkpoint
  btrlog proof verify --public-key audit.key.pub --checkpoint orders.checkpoint --record record.json`,
		Args: cli.NoArgs,
	}
	f := cmd.Flags()
	f.StringVar(&keyFile, "public-key", "", "`file` with one or more public keys")
	f.StringVar(&checkpoint, "checkpoint", "", "`file` with a checkpoint that you have kept")
	f.StringVar(&record, "record", "", "`file` with the proof of one record")
	f.Uint64Var((*uint64)(&o.From), "from", 0, "first `LSN` that must be there (default: the checkpoint's first)")
	f.BoolVar(&o.ArchiveOnly, "archive-only", false, "read only the object store, without the nodes")
	cli.RefuseZero(f, "public-key", "checkpoint", "record")
	cli.AllowZero(f, "from")
	cli.JSONFlag(cmd, &asJSON, "the verdict as one JSON object")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		keys, err := readPublicKeys("public-key", keyFile)
		if err != nil {
			return err
		}
		signed, _, err := readCheckpoint("checkpoint", checkpoint)
		if err != nil {
			return err
		}
		point, err := proof.Open(signed, keys...)
		if err != nil {
			return err
		}
		if f.Changed("record") {
			return verifyRecord(cmd, point, record, asJSON)
		}
		return c.With(func(_ context.Context, cmd *cobra.Command, client *btrlog.Client, _ []string) error {
			return verifyLog(cmd, client, point, o, asJSON)
		})(cmd, nil)
	}
	return cmd
}

// verdict is what 'proof verify --json' prints about a range of records.
type verdict struct {
	Log      string     `json:"log"`
	From     btrlog.LSN `json:"from"`
	To       btrlog.LSN `json:"to"`
	AsSigned bool       `json:"as_signed"`
	// SHA256 is that of the record's data, if --record has proved it.
	SHA256   string   `json:"sha256,omitempty"`
	Problems []string `json:"problems,omitempty"`
}

// print completes the verdict with the mismatch, which may be nil, and fails if there is one.
func (v verdict) print(cmd *cobra.Command, mismatch error) error {
	if mismatch == nil {
		v.AsSigned = true
		return cli.PrintJSON(cmd.OutOrStdout(), v)
	}
	v.Problems = strings.Split(mismatch.Error(), "\n")
	return cmp.Or(cli.PrintJSON(cmd.OutOrStdout(), v), proof.ErrMismatch)
}

func verifyRecord(cmd *cobra.Command, point proof.Checkpoint, path string, asJSON bool) error {
	text, err := readText("record", path)
	if err != nil {
		return err
	}
	p, err := proof.ParseInclusion([]byte(text))
	if err != nil {
		return fmt.Errorf("%s is no proof from 'btrlog proof record': %w", path, err)
	}

	err = p.Verify(point)
	if asJSON {
		v := verdict{Log: point.Log, From: p.LSN, To: p.LSN}
		if err == nil {
			v.SHA256 = fmt.Sprintf("%x", sha256.Sum256(p.Data))
		}
		return v.print(cmd, err)
	}
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(cmd.OutOrStdout(), "LSN %d of log %s is as signed: %s with the SHA-256 %x\n", p.LSN, point.Log,
		cli.Plural(int64(len(p.Data)), "byte"), sha256.Sum256(p.Data))
	return err
}

func verifyLog(
	cmd *cobra.Command, client *btrlog.Client, point proof.Checkpoint, o proof.AuditOptions, asJSON bool,
) error {
	var records, size int64
	progress := cli.NewProgress(cmd.ErrOrStderr(), "", 0)
	o.Progress = func(r btrlog.Record) {
		records++
		size += int64(len(r.Data))
		progress.Show(records, size)
	}
	err := proof.Audit(cmd.Context(), client, point, o)
	progress.Done()
	if errors.Is(err, proof.ErrMismatch) {
		err = errors.Join(err, staleness(cmd.Context(), client, point.Log))
	}

	if asJSON && (err == nil || errors.Is(err, proof.ErrMismatch)) {
		return verdict{Log: point.Log, From: max(o.From, point.First), To: point.Last}.print(cmd, err)
	}
	if errors.Is(err, proof.ErrMismatch) {
		_, err = fmt.Fprintln(cmd.OutOrStdout(), err)
		return cmp.Or(err, fmt.Errorf("log %s is %w", point.Log, proof.ErrMismatch))
	} else if err != nil {
		return err
	}
	_, err = fmt.Fprintf(cmd.OutOrStdout(), "log %s is as signed: %s, up to LSN %d\n", point.Log,
		cli.Plural(int64(point.Last+1-max(o.From, point.First)), "record"), point.Last)
	return err
}

// staleness returns an error only for a stale copy, whose missing records are no sign of tampering.
func staleness(ctx context.Context, client *btrlog.Client, log string) error {
	reader, err := client.OpenReader(ctx, log)
	if err == nil && reader.Info().Role != btrlog.Writable {
		_, err = reader.Tail(ctx)
	}
	return cli.OrElse(errors.Is(err, btrlog.ErrStaleCopy), err, nil)
}

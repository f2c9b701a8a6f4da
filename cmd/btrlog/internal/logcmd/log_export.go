package logcmd

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/archive/export"
	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/client/encrypt"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/own"
)

const logExportLong = `Copy the committed records of a log, with their LSNs, epochs and positions, into a file.
You can read the file without the cluster, using --read or your own program (see
docs/format/EXPORT.md). Each record has a checksum, and an end marker reveals truncation.

Like 'btrlog log cat', the command first checks that the requested LSNs exist. Without
--output, the export goes to standard output. With --resume, the command verifies an
interrupted export, truncates it after the last complete record, and continues from there.
Without --resume, it never overwrites an existing file.

A file has the records of one log. So without --from, the command refuses the logs of a set,
and a log that needs other logs or the objects beside it. See 'btrlog log copy' and 'btrlog
mirror' for those.

An encrypted log stays encrypted, so exporting it needs no key. To print the records of
such an export, use --read with --key-file.`

type exportFlags struct {
	cat            catFlags
	output         string
	resume, asJSON bool
	read           string
	formats        []own.Format
}

func logExport(c *cli.Connection, formats []own.Format) *cobra.Command {
	o := exportFlags{formats: formats}
	cmd := &cobra.Command{
		Use:         "export NAME",
		Annotations: cli.Traits(cli.SuggestsCreate, cli.SecondStore),
		Short:       "Copy the records of a log into a file",
		Long:        logExportLong,
		Example: `  btrlog log export --output orders.export orders
  btrlog log export --output orders.export --resume orders
  btrlog log export --from 1000 --to 1999 orders | gzip > part.gz
  btrlog log export --read orders.export | wc -c`,
		Args: cli.AtMostOne("the log's name"), ValidArgsFunction: c.CompleteName,
	}
	f := cmd.Flags()
	f.Uint64Var(&o.cat.from, "from", 0, "LSN of the first record (default: the first one that is not trimmed)")
	f.Uint64Var(&o.cat.to, "to", 0, "LSN of the last record (default: the tail)")
	f.StringVar(&o.output, "output", "", "file to write; must not exist unless --resume is given")
	f.BoolVar(&o.resume, "resume", false, "continue an interrupted export to --output")
	f.StringVar(&o.read, "read", "",
		"verify this export file and print its records, or a summary with --json; takes no log name")
	form := &o.cat.form
	f.BoolVar(&form.lines, "lines", false, "with --read, print a newline after each record")
	f.BoolVar(&form.prefixed, "length-prefixed", false,
		"with --read, print a four-byte big-endian length before each record")
	cli.JSONFlag(cmd, &o.asJSON, "a summary as one JSON object; requires --output or --read")
	run := c.With(func(ctx context.Context, cmd *cobra.Command, client *btrlog.Client, args []string) error {
		return o.run(ctx, cmd, client, args[0])
	})
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		switch {
		case o.read != "" && (len(args) > 0 || o.output != "" || o.resume):
			return cli.Usagef("--read takes neither a log, nor --output, nor --resume")
		case (form.lines || form.prefixed) && (o.read == "" || o.asJSON || form.check() != nil):
			return cli.Usagef("--lines and --length-prefixed need --read, and exclude each other and --json")
		case o.read != "":
			return o.show(cmd, c.KeyFile)
		case len(args) == 0:
			return cli.Usagef("the log's name is missing")
		case o.resume && o.output == "":
			return cli.Usagef("--resume needs --output")
		case o.asJSON && o.output == "":
			return cli.Usagef("--json needs --output: standard output is the export")
		}
		if err := o.cat.check(cmd); err != nil {
			return err
		}
		return run(cmd, args)
	}
	return cmd
}

// exported is what --json prints.
type exported struct {
	ID      string     `json:"log_id"`
	Records int64      `json:"records"`
	Bytes   int64      `json:"bytes"`
	Last    btrlog.LSN `json:"last,omitempty"`
	Whole   bool       `json:"whole"`
}

func (o *exportFlags) run(ctx context.Context, cmd *cobra.Command, client *btrlog.Client, name string) error {
	info, err := client.Info(ctx, name)
	if err != nil {
		return err
	}
	if !cmd.Flags().Changed("from") {
		if err := checkStandsAlone(ctx, client, info, o.formats); err != nil {
			return err
		}
	}
	if o.output == "" {
		return o.write(ctx, cmd, client, &info, cmd.OutOrStdout(), &export.Scan{})
	}
	file, have, err := o.open(&info)
	if err != nil {
		return err
	}
	if have.Whole {
		err = o.checkUpToDate(ctx, client, info, have)
	} else {
		err = o.write(ctx, cmd, client, &info, file, &have)
	}
	// Make the file durable before reporting success. Sync after a failure too, for --resume.
	if serr := errors.Join(file.Sync(), file.Close()); err == nil {
		err = serr
	}
	if err != nil && !o.resume && have.ID == 0 {
		_ = os.Remove(o.output) // it is empty, and would stop the corrected command
	}
	if err != nil {
		return err
	}
	return o.report(cmd, name, have)
}

// checkUpToDate fails if a finished export lacks records that the command has asked for. A nightly
// --resume would otherwise succeed for ever with the first night's file.
func (o *exportFlags) checkUpToDate(
	ctx context.Context, client *btrlog.Client, log btrlog.LogInfo, have export.Scan,
) error {
	last := btrlog.LSN(o.cat.to)
	if last == 0 {
		r, err := client.OpenReader(ctx, log.Name)
		if err == nil {
			last, err = r.Tail(ctx)
		}
		if err != nil {
			return err
		}
	}
	next := max(btrlog.LSN(have.Last)+1, btrlog.LSN(o.cat.from))
	if have.Records == 0 {
		next = max(next, log.TrimBefore)
	}
	if last < next {
		return nil
	}
	return cli.Hint(fmt.Errorf("the export in %s is finished, and lacks %s", o.output, cli.LSNRange(next, last)),
		fmt.Sprintf("export those to another file, with --from %d", next))
}

// write sends the rest of an export to w. It updates the argument named have, which describes the
// export so far.
func (o *exportFlags) write(
	ctx context.Context, cmd *cobra.Command, client *btrlog.Client, info *btrlog.LogInfo, w io.Writer,
	have *export.Scan,
) error {
	name := info.Name
	from := o.cat.from
	if have.Records > 0 {
		o.cat.from = max(o.cat.from, uint64(have.Last)+1)
		if first := uint64(info.TrimBefore); o.cat.from < first && from < first {
			return cli.Hint(
				fmt.Errorf("the export in %s ends with LSN %d, and log %q has since been trimmed up to LSN %d",
					o.output, have.Last, name, first-1),
				fmt.Sprintf("use --from %d to continue after the trimmed records", first),
			)
		}
	}
	r, err := client.OpenReader(ctx, name)
	if err != nil {
		return err
	}
	first, last, err := o.cat.bounds(ctx, client, r)
	if err != nil && have.Records > 0 && o.cat.from > max(from, 1) {
		tail, terr := r.Tail(ctx)
		if terr == nil && tail == btrlog.LSN(have.Last) && (o.cat.to == 0 || o.cat.to == uint64(tail)) {
			first, last, err = tail+1, tail, nil // only the end marker was missing
		}
	}
	if err != nil {
		return err
	}
	p := cli.NewProgress(cmd.ErrOrStderr(), "exported", 0)
	if last >= first {
		p.Expect(int64(last - first + 1))
	}
	defer p.Done()
	out := bufio.NewWriterSize(w, 1<<20)
	if have.Good == 0 {
		head := export.Head(protocol.LogID(info.ID), info.Options.Positions, info.KeyRing != "")
		if _, err := out.Write(head); err != nil {
			return err
		}
		have.ID = protocol.LogID(info.ID)
	}
	begun := have.Records
	frames := export.Encoder{Positions: info.Options.Positions}
	if last >= first {
		for rec, rerr := range r.ScanStored(ctx, first, last) {
			if err = rerr; err == nil {
				_, err = out.Write(frames.Encode(cli.Exported(rec)))
			}
			if err != nil {
				break
			}
			have.Records++
			have.Bytes += int64(len(rec.Data))
			have.Last = protocol.LSN(rec.LSN)
			p.Show(have.Records-begun, have.Bytes)
		}
	}
	if err == nil {
		_, err = out.Write(export.Append(nil, have.Last, 0, export.End, nil))
	}
	if ferr := out.Flush(); err == nil {
		err = ferr
	}
	p.Done()
	if err != nil {
		if ctx.Err() != nil {
			err = cli.ErrInterrupted
		}
		more := ""
		var lost *btrlog.Error
		if errors.Is(err, btrlog.ErrDataLoss) && errors.As(err, &lost) {
			err, more = lossOf(ctx, r, lost, last, wholeLossLimit)
		}
		return cli.Hint(fmt.Errorf("%w%s; exported %s", err, more, cli.Plural(have.Records, "record")), o.advise(err,
			last))
	}
	have.Whole = true
	return nil
}

// wholeLossLimit limits the time spent searching for the end of a lost range.
const wholeLossLimit = 10 * time.Second

// lossOf extends the given lost range over the adjacent lost LSNs, up to the LSN last. This takes
// several scans, because each reports only a few thousand LSNs. If the search fails or exceeds the
// time limit, the result named more is a note that the range may be longer.
func lossOf(
	ctx context.Context, r *btrlog.Reader, lost *btrlog.Error, last btrlog.LSN, limit time.Duration,
) (whole *btrlog.Error, more string) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	all := *lost
	for all.To < last {
		var err error
		for _, err = range r.ScanStored(ctx, all.To+1, last) {
			break // only the first record or error matters
		}
		var next *btrlog.Error
		switch {
		case errors.Is(err, btrlog.ErrDataLoss) && errors.As(err, &next) && next.From == all.To+1 &&
			next.Epoch == all.Epoch:
			all.To = next.To
			continue
		case err != nil && !errors.Is(err, btrlog.ErrDataLoss):
			more = "; later records may be lost too"
		}
		break
	}
	return &all, more
}

// advise suggests what to do after a failed export. last is the last requested LSN.
func (o *exportFlags) advise(err error, last btrlog.LSN) string {
	var e *btrlog.Error
	gone := errors.As(err, &e) && (e.Kind == btrlog.ErrDataLoss || e.Kind == btrlog.ErrTrimmed)
	switch {
	case gone: // repeating the same command would fail again
		var parts []string
		after := fmt.Sprintf("--from %d", e.To+1)
		if o.output != "" {
			after = "--resume " + after
		}
		switch {
		case e.Kind == btrlog.ErrTrimmed:
			parts = append(parts, "they were removed on purpose")
		case e.Epoch != 0: // an accepted loss
			parts = append(parts, "this cluster has given them up")
		default:
			parts = append(parts, cli.Advice(e))
		}
		if e.To < last {
			parts = append(parts, "rerun with "+after+" to skip them")
		}
		return strings.Join(parts, "; ")
	case e != nil && e.Kind == btrlog.ErrNotFound && e.From == 0: // the log is deleted
		return ""
	case o.output != "":
		return "repeat the command with --resume"
	}
	return cli.Advice(err)
}

// open creates the output file. With --resume, it scans the existing file and seeks to the end of
// the last complete record.
func (o *exportFlags) open(log *btrlog.LogInfo) (*os.File, export.Scan, error) {
	if !o.resume {
		file, err := os.OpenFile(o.output, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
		if errors.Is(err, os.ErrExist) {
			return nil, export.Scan{}, cli.Hint(
				fmt.Errorf("file %s exists, and is not replaced", o.output),
				"use --resume to continue that export, or give --output another file name",
			)
		}
		return file, export.Scan{}, err
	}
	file, err := os.OpenFile(o.output, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, export.Scan{}, err
	}
	fail := func(err error) (*os.File, export.Scan, error) {
		return nil, export.Scan{}, fmt.Errorf("%s: %w", o.output, errors.Join(err, file.Close()))
	}
	st, err := file.Stat()
	if err != nil {
		return fail(err)
	}
	if st.Size() < export.HeadBytes { // new, or truncated within the header
		var start [8]byte
		n, _ := file.ReadAt(start[:], 0) // after a short read, compare fewer bytes
		if string(start[:n]) != export.Magic[:n] {
			return fail(export.ErrNoExport)
		}
		if err := file.Truncate(0); err != nil {
			return fail(err)
		}
		return file, export.Scan{}, nil
	}
	have, err := export.Read(file, nil)
	if err != nil {
		return fail(err)
	}
	if have.ID != protocol.LogID(log.ID) {
		return fail(fmt.Errorf("it is an export of the log with id %016x", uint64(have.ID)))
	}
	if !mayCutRest(&have, log) {
		return fail(fmt.Errorf("%w, and the rest of the file may have records that the log lacks; "+
			"keep the file, and give --output another name", have.LastGood))
	}
	if !have.Whole {
		if err := file.Truncate(have.Good); err != nil {
			return fail(err)
		}
		if _, err := file.Seek(have.Good, io.SeekStart); err != nil {
			return fail(err)
		}
	}
	return file, have, nil
}

// mayCutRest reports whether the log can replace all that follows an export's last good record.
func mayCutRest(have *export.Scan, log *btrlog.LogInfo) bool {
	if !errors.Is(have.LastGood, export.ErrDamaged) {
		return !errors.Is(have.LastGood, export.ErrExtraData)
	}
	next := btrlog.LSN(have.Last) + 1
	isLater := func(lost btrlog.LostRange) bool { return lost.To >= next }
	return log.TrimBefore <= next && !slices.ContainsFunc(log.Lost, isLater)
}

func (o *exportFlags) report(cmd *cobra.Command, name string, s export.Scan) error {
	if o.asJSON {
		return cli.PrintJSON(cmd.OutOrStdout(),
			exported{fmt.Sprintf("%016x", uint64(s.ID)), s.Records, s.Bytes, btrlog.LSN(s.Last), s.Whole})
	}
	_, err := fmt.Fprintf(cmd.OutOrStdout(), "%s holds %s of log %s, %s\n",
		o.output, cli.Plural(s.Records, "record"), name, cli.HumanBytes(s.Bytes))
	return err
}

// plainTo returns a visitor for export.Read that writes the plain text of each record to w. ring is
// nil if there is no key file.
func plainTo(w io.Writer, form recordForm, ring *encrypt.Ring) func(*export.Scan, export.Record) error {
	var d *encrypt.Decrypter
	var text []byte
	return func(s *export.Scan, rec export.Record) (err error) {
		switch {
		case s.Encrypted && ring == nil:
			return cli.Hint(errors.New("the export is encrypted"), "give the log's key file with --key-file")
		case !s.Encrypted && ring != nil: // it could be a forgery in place of an encrypted one
			return cli.Hint(errors.New("the export is not encrypted"), "use --key-file= to read it anyway")
		case s.Encrypted:
			if d == nil {
				d = ring.Decrypter(encrypt.Records(s.ID))
			}
			if rec.Data, err = d.InPlace(rec.LSN, rec.Position, rec.Data); err != nil {
				return fmt.Errorf("LSN %d: %w", rec.LSN, err)
			}
		}
		if text, err = form.append(text[:0], btrlog.Record{Data: rec.Data}); err != nil {
			return err
		}
		_, err = w.Write(text)
		return err
	}
}

// show reads an export.
func (o *exportFlags) show(cmd *cobra.Command, keyFile string) (err error) {
	var ring *encrypt.Ring
	if keyFile != "" {
		if ring, err = encrypt.Load(keyFile); err != nil {
			return err
		}
	}
	file, err := os.Open(o.read)
	if err != nil {
		return err
	}
	defer file.Close() // nothing was written
	out := bufio.NewWriterSize(cmd.OutOrStdout(), 1<<20)
	visit := plainTo(out, o.cat.form, ring)
	switch {
	case o.asJSON && ring == nil:
		visit = nil
	case o.asJSON:
		visit = plainTo(io.Discard, recordForm{}, ring) // authenticates the records
	}
	s, err := export.Read(file, visit)
	if ferr := out.Flush(); err == nil {
		err = ferr
	}
	if err == nil && o.asJSON {
		err = cli.PrintJSON(cmd.OutOrStdout(),
			exported{fmt.Sprintf("%016x", uint64(s.ID)), s.Records, s.Bytes, btrlog.LSN(s.Last), s.Whole})
	}
	if err == nil && !s.Whole {
		err = fmt.Errorf("the export is incomplete: it ends with LSN %d", s.Last)
		if s.LastGood != nil {
			err = fmt.Errorf("%w; %w", err, s.LastGood)
		}
	}
	if err != nil {
		return fmt.Errorf("%s: %w", o.read, err)
	}
	return nil
}

package main

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/client/encrypt"
	"github.com/btrlog/btrlog/internal/protocol"
)

// An export file is a header followed by records; see docs/format/EXPORT.md. It can be read without
// a cluster. A truncated export can be resumed after its last complete record.
const (
	exportMagic      = "BTRLGEXP"
	exportVersion    = 1
	exportPositions  = 2 // the version in which each record's data begins with its position
	exportEncrypted  = 3 // the version with encrypted records; a flag says if they have positions
	exportHeadBytes  = 24
	exportFrameBytes = 24
	exportEnd        = uint32(0xffffffff) // length field of the end marker
)

var exportCRC = crc32.MakeTable(crc32.Castagnoli)

func exportHead(id btrlog.LogID, positions, encrypted bool) []byte {
	version, flags := uint16(exportVersion), byte(0)
	switch {
	case encrypted && positions:
		version, flags = exportEncrypted, 1
	case encrypted:
		version = exportEncrypted
	case positions:
		version = exportPositions
	}
	b := append(make([]byte, 0, exportHeadBytes), exportMagic...)
	b = binary.LittleEndian.AppendUint16(b, version)
	b = append(b, flags, 0)
	b = binary.LittleEndian.AppendUint64(b, uint64(id))
	return binary.LittleEndian.AppendUint32(b, crc32.Checksum(b, exportCRC))
}

// appendExport appends a record frame to b. If length is exportEnd, the frame is the end marker and
// lsn is the last exported LSN.
func appendExport(b []byte, lsn btrlog.LSN, epoch btrlog.Epoch, length uint32, data []byte) []byte {
	from := len(b)
	b = binary.LittleEndian.AppendUint64(b, uint64(lsn))
	b = binary.LittleEndian.AppendUint64(b, uint64(epoch))
	b = binary.LittleEndian.AppendUint32(b, length)
	sum := crc32.Update(crc32.Checksum(b[from:], exportCRC), exportCRC, data)
	return append(binary.LittleEndian.AppendUint32(b, sum), data...)
}

// exportEncoder builds record frames in buffers that it reuses.
type exportEncoder struct {
	positions   bool
	frame, data []byte
}

func (e *exportEncoder) encode(rec btrlog.Record) []byte {
	if e.positions {
		e.data = append(binary.LittleEndian.AppendUint64(e.data[:0], uint64(rec.Position)), rec.Data...)
		rec.Data = e.data
	}
	e.frame = appendExport(e.frame[:0], rec.LSN, rec.Epoch, uint32(len(rec.Data)), rec.Data) // at most 8 MiB
	return e.frame
}

// exportScan summarizes the contents of an export file.
type exportScan struct {
	ID        btrlog.LogID
	Encrypted bool
	Records   int64
	Bytes     int64 // total size of the records
	Last      btrlog.LSN
	Whole     bool  // the file ends with the end marker
	Good      int64 // file offset after the last complete record
	LastGood  error // why the bytes after Good are invalid; nil if there are none
}

var errNoExport = errors.New("not a log export")

// readExport reads an export and calls visit for each record, with the summary so far. The
// record's data is valid only during the call. An incomplete ending is reported in the result and
// is not an error, because it is normal for an interrupted or running export.
func readExport(r io.Reader, visit func(*exportScan, btrlog.Record) error) (s exportScan, err error) {
	in := bufio.NewReaderSize(r, 1<<20)
	var head [exportHeadBytes]byte
	if _, err := io.ReadFull(in, head[:]); err != nil || string(head[:8]) != exportMagic ||
		crc32.Checksum(head[:20], exportCRC) != binary.LittleEndian.Uint32(head[20:]) {
		return s, errNoExport
	}
	v := binary.LittleEndian.Uint16(head[8:])
	if v < exportVersion || v > exportEncrypted {
		return s, fmt.Errorf("the export has format version %d, this program reads up to %d", v, exportEncrypted)
	}
	s.Encrypted = v == exportEncrypted
	s.ID, s.Good = btrlog.LogID(binary.LittleEndian.Uint64(head[12:])), exportHeadBytes
	var frame [exportFrameBytes]byte
	var data []byte
	for {
		if _, err := io.ReadFull(in, frame[:]); err != nil {
			if err != io.EOF {
				s.LastGood = errors.New("it ends within a record")
			}
			return s, nil
		}
		lsn, n := btrlog.LSN(binary.LittleEndian.Uint64(frame[:])), binary.LittleEndian.Uint32(frame[16:])
		end := n == exportEnd
		if end {
			n = 0
		}
		if n > btrlog.MaxRecordBytes {
			s.LastGood = fmt.Errorf("damaged after LSN %d", s.Last)
			return s, nil
		}
		if cap(data) < int(n) {
			data = make([]byte, n)
		}
		data = data[:n]
		if _, err := io.ReadFull(in, data); err != nil {
			s.LastGood = errors.New("it ends within a record")
			return s, nil
		}
		sum := crc32.Update(crc32.Checksum(frame[:20], exportCRC), exportCRC, data)
		if sum != binary.LittleEndian.Uint32(frame[20:]) || s.Records > 0 && !end && lsn <= s.Last {
			s.LastGood = fmt.Errorf("damaged after LSN %d", s.Last)
			return s, nil
		}
		if end {
			// The file may hold two concatenated exports. Do not report the first as the whole
			// file.
			if _, err := in.ReadByte(); err != io.EOF {
				s.LastGood = errors.New("extra data follows the end marker")
				return s, nil
			}
			s.Whole = true
			return s, nil
		}
		rec := btrlog.Record{LSN: lsn, Epoch: btrlog.Epoch(binary.LittleEndian.Uint64(frame[8:])), Data: data}
		if v == exportPositions || s.Encrypted && head[10]&1 != 0 {
			pos, rest := protocol.SplitPosition(data)
			rec.Position, rec.Data = btrlog.Position(pos), rest
		}
		if visit != nil {
			if err := visit(&s, rec); err != nil {
				return s, err
			}
		}
		s.Records++
		s.Bytes += int64(len(rec.Data))
		s.Last = lsn
		s.Good += exportFrameBytes + int64(n)
	}
}

const logExportLong = `Copy the committed records of a log, with their LSNs, epochs and positions, into a file.
You can read the file without the cluster, using --read or your own program (see
docs/format/EXPORT.md). Each record has a checksum, and an end marker reveals truncation.

Like 'btrlog log cat', the command first checks that the requested LSNs exist. Without
--output, the export goes to standard output. With --resume, the command verifies an
interrupted export, truncates it after the last complete record, and continues from there.
Without --resume, it never overwrites an existing file.

An encrypted log stays encrypted, so exporting it needs no key. To print the records of
such an export, use --read with --key-file.`

type exportFlags struct {
	cat            catFlags
	output         string
	resume, asJSON bool
	read           string
}

func logExport(c *connection) *cobra.Command {
	var o exportFlags
	cmd := &cobra.Command{
		Use:   "export NAME",
		Short: "Copy the records of a log into a file",
		Long:  logExportLong,
		Example: `  btrlog log export --output orders.export orders
  btrlog log export --output orders.export --resume orders
  btrlog log export --from 1000 --to 1999 orders | gzip > part.gz
  btrlog log export --read orders.export | wc -c`,
		Args: atMostOne("the log's name"), ValidArgsFunction: c.completeName,
	}
	f := cmd.Flags()
	f.Uint64Var(&o.cat.from, "from", 0, "LSN of the first record (default: the first one that is not trimmed)")
	f.Uint64Var(&o.cat.to, "to", 0, "LSN of the last record (default: the tail)")
	f.StringVar(&o.output, "output", "", "file to write; must not exist unless --resume is given")
	f.BoolVar(&o.resume, "resume", false, "continue an interrupted export to --output")
	f.StringVar(&o.read, "read", "",
		"verify this export file and print its records, or a summary with --json; takes no log name")
	jsonFlag(cmd, &o.asJSON, "a summary as one JSON object; requires --output or --read")
	run := c.with(func(ctx context.Context, cmd *cobra.Command, client *btrlog.Client, args []string) error {
		return o.run(ctx, cmd, client, args[0])
	})
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		switch {
		case o.read != "" && (len(args) > 0 || o.output != "" || o.resume):
			return usagef("--read takes neither a log, nor --output, nor --resume")
		case o.read != "":
			return o.show(cmd, c.keyFile)
		case len(args) == 0:
			return usagef("the log's name is missing")
		case o.resume && o.output == "":
			return usagef("--resume needs --output")
		case o.asJSON && o.output == "":
			return usagef("--json needs --output: standard output is the export")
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
	if o.output == "" {
		return o.write(ctx, cmd, client, &info, cmd.OutOrStdout(), &exportScan{})
	}
	file, have, err := o.open(info.ID)
	if err != nil {
		return err
	}
	if !have.Whole {
		err = o.write(ctx, cmd, client, &info, file, &have)
	}
	// Make the file durable before reporting success. Sync after a failure too, for --resume.
	if serr := errors.Join(file.Sync(), file.Close()); err == nil {
		err = serr
	}
	if err != nil {
		return err
	}
	return o.report(cmd, name, have)
}

// write sends the rest of an export to w. It updates the argument named have, which describes the
// export so far.
func (o *exportFlags) write(
	ctx context.Context, cmd *cobra.Command, client *btrlog.Client, info *btrlog.LogInfo, w io.Writer, have *exportScan,
) error {
	name := info.Name
	from := o.cat.from
	if have.Records > 0 {
		o.cat.from = max(o.cat.from, uint64(have.Last)+1)
		if first := uint64(info.TrimBefore); o.cat.from < first && from < first {
			return &hinted{
				fmt.Errorf("the export in %s ends with LSN %d, and log %q has since been trimmed up to LSN %d",
					o.output, have.Last, name, first-1),
				fmt.Sprintf("use --from %d to continue after the trimmed records", first),
			}
		}
	}
	r, err := client.OpenReader(ctx, name)
	if err != nil {
		return err
	}
	first, last, err := o.cat.bounds(ctx, client, r)
	if err != nil && have.Records > 0 && o.cat.from > max(from, 1) {
		tail, terr := r.Tail(ctx)
		if terr == nil && tail == have.Last && (o.cat.to == 0 || o.cat.to == uint64(tail)) {
			first, last, err = have.Last+1, have.Last, nil // only the end marker was missing
		}
	}
	if err != nil {
		return err
	}
	p := newProgress(cmd.ErrOrStderr(), "exported", 0)
	if last >= first {
		p.expect(int64(last - first + 1))
	}
	defer p.done()
	out := bufio.NewWriterSize(w, 1<<20)
	if have.Good == 0 {
		if _, err := out.Write(exportHead(info.ID, info.Options.Positions, info.KeyRing != "")); err != nil {
			return err
		}
		have.ID = info.ID
	}
	begun := have.Records
	frames := exportEncoder{positions: info.Options.Positions}
	if last >= first {
		for rec, rerr := range r.ScanStored(ctx, first, last) {
			if err = rerr; err == nil {
				_, err = out.Write(frames.encode(rec))
			}
			if err != nil {
				break
			}
			have.Records++
			have.Bytes += int64(len(rec.Data))
			have.Last = rec.LSN
			p.show(have.Records-begun, have.Bytes)
		}
	}
	if err == nil {
		_, err = out.Write(appendExport(nil, have.Last, 0, exportEnd, nil))
	}
	if ferr := out.Flush(); err == nil {
		err = ferr
	}
	p.done()
	if err != nil {
		if ctx.Err() != nil {
			err = errInterrupted
		}
		more := ""
		var lost *btrlog.Error
		if errors.Is(err, btrlog.ErrDataLoss) && errors.As(err, &lost) {
			err, more = lossOf(ctx, r, lost, last, wholeLossLimit)
		}
		return &hinted{fmt.Errorf("%w%s; exported %s", err, more, plural(have.Records, "record")), o.advise(err, last)}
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
			parts = append(parts, "they cannot be recovered")
		default:
			parts = append(parts, advice(e))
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
	return advice(err)
}

// open creates the output file. With --resume, it scans the existing file and seeks to the end of
// the last complete record.
func (o *exportFlags) open(id btrlog.LogID) (*os.File, exportScan, error) {
	if !o.resume {
		file, err := os.OpenFile(o.output, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o666)
		if errors.Is(err, os.ErrExist) {
			return nil, exportScan{}, &hinted{
				fmt.Errorf("file %s exists, and is not replaced", o.output),
				"use --resume to continue that export, or give --output another file name",
			}
		}
		return file, exportScan{}, err
	}
	file, err := os.OpenFile(o.output, os.O_RDWR|os.O_CREATE, 0o666)
	if err != nil {
		return nil, exportScan{}, err
	}
	fail := func(err error) (*os.File, exportScan, error) {
		return nil, exportScan{}, fmt.Errorf("%s: %w", o.output, errors.Join(err, file.Close()))
	}
	st, err := file.Stat()
	if err != nil {
		return fail(err)
	}
	if st.Size() < exportHeadBytes { // new, or truncated within the header
		var start [8]byte
		n, _ := file.ReadAt(start[:], 0) // after a short read, compare fewer bytes
		if string(start[:n]) != exportMagic[:n] {
			return fail(errNoExport)
		}
		if err := file.Truncate(0); err != nil {
			return fail(err)
		}
		return file, exportScan{}, nil
	}
	have, err := readExport(file, nil)
	if err != nil {
		return fail(err)
	}
	if have.ID != id {
		return fail(fmt.Errorf("it is an export of the log with id %016x", uint64(have.ID)))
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

func (o *exportFlags) report(cmd *cobra.Command, name string, s exportScan) error {
	if o.asJSON {
		return printJSON(cmd.OutOrStdout(),
			exported{fmt.Sprintf("%016x", uint64(s.ID)), s.Records, s.Bytes, s.Last, s.Whole})
	}
	_, err := fmt.Fprintf(cmd.OutOrStdout(), "%s holds %s of log %s, %s\n",
		o.output, plural(s.Records, "record"), name, humanBytes(s.Bytes))
	return err
}

// plainTo returns a visitor for readExport that writes the plain text of each record to w. ring is
// nil if there is no key file.
func plainTo(w io.Writer, ring *encrypt.Ring) func(*exportScan, btrlog.Record) error {
	var d *encrypt.Decrypter
	return func(s *exportScan, rec btrlog.Record) (err error) {
		switch {
		case s.Encrypted && ring == nil:
			return &hinted{errors.New("the export is encrypted"), "give the log's key file with --key-file"}
		case !s.Encrypted && ring != nil: // it could be a forgery in place of an encrypted one
			return &hinted{errors.New("the export is not encrypted"), "use --key-file= to read it anyway"}
		case s.Encrypted:
			if d == nil {
				d = ring.Decrypter(encrypt.Records(protocol.LogID(s.ID)))
			}
			if rec.Data, err = d.InPlace(protocol.LSN(rec.LSN), protocol.Position(rec.Position), rec.Data); err != nil {
				return fmt.Errorf("LSN %d: %w", rec.LSN, err)
			}
		}
		_, err = w.Write(rec.Data)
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
	visit := plainTo(out, ring)
	switch {
	case o.asJSON && ring == nil:
		visit = nil
	case o.asJSON:
		visit = plainTo(io.Discard, ring) // authenticates the records
	}
	s, err := readExport(file, visit)
	if ferr := out.Flush(); err == nil {
		err = ferr
	}
	if err == nil && o.asJSON {
		err = printJSON(cmd.OutOrStdout(),
			exported{fmt.Sprintf("%016x", uint64(s.ID)), s.Records, s.Bytes, s.Last, s.Whole})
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

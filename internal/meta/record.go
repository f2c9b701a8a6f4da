package meta

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strconv"
	"time"

	"github.com/btrlog/btrlog/internal/meta/placement"
	"github.com/btrlog/btrlog/internal/protocol"
)

// State says whether a log is live or deleted.
type State string

const (
	// Live means that the log can be opened.
	Live State = "live"
	// Deleted marks a tombstone. A new log with a different id may reuse the name.
	Deleted State = "deleted"
)

// Durability determines when a node may acknowledge an append.
type Durability string

const (
	// Disk makes a node acknowledge once the data is durable on its disk.
	Disk Durability = "disk"
	// Memory makes a node acknowledge once the data is in its memory.
	Memory Durability = "memory"
)

// Options are the settings of a log. Retention and FlushAge can change at any time. N, Qw, Zones
// and Survive can change together with the ensemble. The other options are fixed by Create.
type Options struct {
	N            int        `json:"n"`             // nodes of the ensemble
	Qw           int        `json:"qw"`            // write quorum
	Zones        int        `json:"zones"`         // minimum zones that the ensemble spans; 0 means any
	SegmentBytes int64      `json:"segment_bytes"` // size at which a segment is cut
	Window       int        `json:"window"`        // W, in LSNs
	Durability   Durability `json:"durability"`
	// FlushAge is the age at which a segment is cut and archived even if it is not full. It must be
	// a whole number of milliseconds. Zero means never.
	FlushAge  time.Duration `json:"-"` // see optionsJSON
	Retention Retention     `json:"-"`
	protocol.AddedOptions
}

// Retention determines which data is trimmed automatically. The zero value keeps everything.
type Retention struct {
	Age   time.Duration // records archived longer ago than this; whole milliseconds
	Bytes int64         // the oldest records beyond this many archived bytes
}

// DefaultOptions returns the default options for a new log.
func DefaultOptions() Options {
	return Options{N: 3, Qw: 2, SegmentBytes: protocol.DefaultSegmentBytes, Window: protocol.DefaultWindow,
		Durability: Disk, FlushAge: 5 * time.Minute}
}

// LogRecord is the metadata record of a log. A Catalog keeps no reference to the LogRecords that it
// receives or returns.
type LogRecord struct {
	Name string
	ID   protocol.LogID // never reused; never zero
	State
	// Epoch is the highest epoch assigned so far, or zero before the first open. OpenNonce
	// identifies the open that owns this epoch.
	Epoch     protocol.Epoch
	OpenNonce string
	// Opener is a human-readable description of the client that opened the log.
	Opener string
	// Generation is the highest one that an open has carried, or zero. It never falls.
	Generation uint64
	// Displaced is the last user if maintenance owns Epoch (P16), and zero otherwise.
	Displaced User
	// Wanted is the goal of a pending resize, or zero.
	Wanted placement.Goal
	// Ensemble is the id of the recorded ensemble, whose nodes a takeover must consult (P4). It is
	// empty before the first Install.
	Ensemble string
	History  protocol.History
	Options  Options
	// TrimBefore is the trim point: LSNs below it are trimmed. It is at least 1.
	TrimBefore protocol.LSN
	// TrimMark applies to logs with positions. It is the last known position below the trim point.
	// Its LSN is TrimBefore − 1 unless the log record at that LSN was unreadable.
	TrimMark protocol.Mark
	// Lost lists the ranges whose loss the application accepted during an open (P5). They are
	// ascending and disjoint. Ranges below the trim point are dropped.
	Lost             []LostRange
	Holds            []Hold      // sorted by name; none is below the trim point
	Mark             ProgramMark // zero if any program may open the log
	Declared         Declaration // what belongs to the log
	Role             Role        // zero if the log was never in another cluster
	Created, Updated time.Time
	Revision         int64  // number of writes of this object
	Write            string // nonce of the last write (ME2)
}

// LostRange is an entry of LogRecord.Lost.
type LostRange struct {
	protocol.Lost
	At time.Time // when the loss was accepted
}

// LostRanges returns the lost ranges as the type that package protocol uses.
func (r *LogRecord) LostRanges() protocol.LostRanges {
	var out protocol.LostRanges
	for _, l := range r.Lost {
		out = append(out, l.Lost)
	}
	return out
}

// withLost returns r.Lost merged with the given ranges. New ranges get the given timestamp.
func (r *LogRecord) withLost(more protocol.LostRanges, at time.Time) ([]LostRange, error) {
	all, err := r.LostRanges().With(more)
	if err != nil || len(more) == 0 {
		return r.Lost, err
	}
	times := make(map[protocol.LSN]time.Time, len(r.Lost))
	for _, l := range r.Lost {
		times[l.From] = l.At
	}
	out := make([]LostRange, len(all))
	for i, l := range all {
		out[i] = LostRange{l, at}
		if t, old := times[l.From]; old {
			out[i].At = t
		}
	}
	return out, nil
}

// Owner identifies the open that owns a log. RaiseEpoch establishes the owner, and Install and
// later writes verify it.
type Owner struct {
	ID    protocol.LogID
	Epoch protocol.Epoch
	Nonce string
}

// Short returns the nonce in the 64-bit form that is used in messages to nodes.
func (o Owner) Short() protocol.Nonce {
	if o.Nonce == "" {
		return 0
	}
	sum := sha256.Sum256([]byte(o.Nonce))
	n := protocol.Nonce(binary.LittleEndian.Uint64(sum[:]))
	if PurposeOf(o.Nonce).IsMaintenance() {
		return n&^1 | 2 // even, and never zero
	}
	return n | 1
}

// Owner returns the current owner.
func (r *LogRecord) Owner() Owner { return Owner{r.ID, r.Epoch, r.OpenNonce} }

// Qr is the read quorum, N − Qw + 1.
func (o Options) Qr() int { return o.N - o.Qw + 1 }

// Check validates the options.
func (o Options) Check() error {
	if err := (placement.Goal{N: o.N, Qw: o.Qw, Zones: o.Zones}).Validate(); err != nil {
		return err
	}
	switch {
	case !o.Survive.Known():
		return fmt.Errorf("%v is unknown", o.Survive)
	case o.SegmentBytes < protocol.MinSegmentBytes || o.SegmentBytes > protocol.MaxSegmentBytes:
		return fmt.Errorf("segment size is %d bytes; %d to %d are allowed",
			o.SegmentBytes, protocol.MinSegmentBytes, protocol.MaxSegmentBytes)
	case o.Window < 1 || o.Window > protocol.MaxWindow:
		return fmt.Errorf("window is %d; 1 to %d are allowed", o.Window, protocol.MaxWindow)
	case o.Durability != Disk && o.Durability != Memory:
		return fmt.Errorf("durability is %q; %q and %q are allowed", o.Durability, Disk, Memory)
	case o.FlushAge < 0 || o.FlushAge%time.Millisecond != 0:
		return fmt.Errorf("flush age is %v; whole milliseconds, not negative, are allowed", o.FlushAge)
	}
	return o.Retention.Check()
}

// Check validates the retention settings.
func (r Retention) Check() error {
	if r.Age < 0 || r.Age%time.Millisecond != 0 || r.Bytes < 0 {
		return fmt.Errorf("retention is %v and %d bytes; whole milliseconds and bytes, not negative, are allowed",
			r.Age, r.Bytes)
	}
	return nil
}

// hex64 is a 64-bit number that is written to JSON as a hex string, because many JSON tools lose
// the low bits of large numbers.
type hex64 uint64

func (h hex64) MarshalText() ([]byte, error) { return fmt.Appendf(nil, "%016x", uint64(h)), nil }

func (h *hex64) UnmarshalText(b []byte) error {
	n, err := strconv.ParseUint(string(b), 16, 64)
	if err != nil || len(b) != 16 {
		return fmt.Errorf("%q is not 16 hex digits", b)
	}
	*h = hex64(n)
	return nil
}

type logJSON struct {
	Format     int              `json:"format"`
	Name       string           `json:"name"`
	ID         hex64            `json:"id"`
	State      State            `json:"state"`
	Epoch      protocol.Epoch   `json:"epoch"`
	OpenNonce  string           `json:"open_nonce"`
	Opener     string           `json:"opener,omitempty"`
	Generation uint64           `json:"generation,omitempty,string"` // a string, for the reason of hex64
	Displaced  User             `json:"last_user,omitzero"`
	Wanted     placement.Goal   `json:"wanted,omitzero"`
	Ensemble   string           `json:"ensemble"`
	History    protocol.History `json:"history"`
	Options    optionsJSON      `json:"options"`
	TrimBefore protocol.LSN     `json:"trim_before"`
	TrimMark   protocol.Mark    `json:"trim_mark,omitzero"`
	Lost       []lostJSON       `json:"lost,omitempty"`
	Holds      []Hold           `json:"holds,omitempty"`
	Mark       ProgramMark      `json:"mark,omitzero"`
	Declared   Declaration      `json:"declared,omitzero"`
	Role       Role             `json:"role,omitzero"`
	Created    time.Time        `json:"created"`
	Updated    time.Time        `json:"updated"`
	Revision   int64            `json:"revision"`
	Write      string           `json:"write"`
}

type lostJSON struct {
	From    protocol.LSN   `json:"from"`
	To      protocol.LSN   `json:"to"`
	Epoch   protocol.Epoch `json:"epoch"`
	Skipped bool           `json:"skipped,omitempty"`
	At      time.Time      `json:"at"`
}

// optionsJSON is Options with its ages in milliseconds.
type optionsJSON struct {
	plainOptions
	FlushAgeMs     int64 `json:"flush_age_ms"`
	RetentionAgeMs int64 `json:"retention_age_ms"`
	RetentionBytes int64 `json:"retention_bytes"`
}

type plainOptions Options

// UnmarshalJSON reports an unknown option as ErrNewer rather than as corruption, because options
// are added without a new record version.
func (o *optionsJSON) UnmarshalJSON(body []byte) error {
	type plain optionsJSON
	d := json.NewDecoder(bytes.NewReader(body))
	d.DisallowUnknownFields()
	err := d.Decode((*plain)(o))
	if err != nil && json.Unmarshal(body, new(plain)) == nil {
		return fmt.Errorf("%w: an option of the log: %w: upgrade this program", ErrNewer, err)
	}
	return err
}

// version returns the lowest record version that can represent r.
func (r *LogRecord) version() int {
	switch {
	case !r.Declared.IsZero():
		return wholeVersion
	case r.Generation != 0:
		return ownerVersion
	case r.Role != Role{}:
		return roleVersion
	case r.Mark != ProgramMark{}:
		return markVersion
	case len(r.Holds) > 0:
		return holdVersion
	case r.Displaced != User{} || r.Wanted != placement.Goal{}:
		return healVersion
	case len(r.Lost) > 0:
		return lostVersion
	}
	return firstVersion
}

func (r *LogRecord) encode() ([]byte, error) {
	o := r.Options
	var lost []lostJSON
	for _, l := range r.Lost {
		lost = append(lost, lostJSON{l.From, l.To, l.Epoch, l.Skipped, l.At})
	}
	body, err := json.MarshalIndent(logJSON{
		Format: r.version(), Lost: lost, Name: r.Name, ID: hex64(r.ID), State: r.State,
		Epoch: r.Epoch, OpenNonce: r.OpenNonce, Opener: r.Opener, Displaced: r.Displaced, Wanted: r.Wanted,
		Ensemble: r.Ensemble, History: r.History, TrimBefore: r.TrimBefore, Created: r.Created, Updated: r.Updated,
		TrimMark: r.TrimMark, Holds: r.Holds, Mark: r.Mark, Role: r.Role, Revision: r.Revision, Write: r.Write,
		Generation: r.Generation, Declared: r.Declared,
		Options: optionsJSON{
			plainOptions(o), o.FlushAge.Milliseconds(), o.Retention.Age.Milliseconds(), o.Retention.Bytes,
		},
	}, "", " ")
	return foldHistory(body), err
}

// foldHistory puts each history entry of an indented record on one line, to keep records small.
// It changes only white space: every pattern contains a newline, which a JSON string cannot.
func foldHistory(body []byte) []byte {
	start := bytes.Index(body, []byte("\n \"history\": [\n"))
	if start < 0 {
		return body
	}
	end := start + bytes.Index(body[start:], []byte("\n ]"))
	entries := bytes.ReplaceAll(body[start:end], []byte("{\n   "), []byte("{"))
	entries = bytes.ReplaceAll(entries, []byte(",\n   "), []byte(", "))
	entries = bytes.ReplaceAll(entries, []byte("\n  }"), []byte("}"))
	return slices.Concat(body[:start], entries, body[end:])
}

func (r *LogRecord) decode(body []byte) error {
	var j logJSON
	if err := decodeStrict(body, &j, &j.Format, FormatVersion); err != nil {
		return err
	}
	flushAge, err1 := fromMs(j.Options.FlushAgeMs)
	retentionAge, err2 := fromMs(j.Options.RetentionAgeMs)
	if err1 != nil || err2 != nil {
		return fmt.Errorf("options hold an age out of range")
	}
	*r = LogRecord{
		Name:       j.Name,
		ID:         protocol.LogID(j.ID),
		State:      j.State,
		Epoch:      j.Epoch,
		OpenNonce:  j.OpenNonce,
		Opener:     j.Opener,
		Generation: j.Generation,
		Displaced:  j.Displaced,
		Wanted:     j.Wanted,
		Ensemble:   j.Ensemble,
		History:    j.History,
		TrimBefore: j.TrimBefore,
		TrimMark:   j.TrimMark,
		Holds:      j.Holds,
		Mark:       j.Mark,
		Declared:   j.Declared,
		Role:       j.Role,
		Created:    j.Created,
		Updated:    j.Updated,
		Revision:   j.Revision,
		Write:      j.Write,
		Options:    Options(j.Options.plainOptions),
	}
	r.Options.FlushAge, r.Options.Retention = flushAge, Retention{retentionAge, j.Options.RetentionBytes}
	for _, l := range j.Lost {
		r.Lost = append(r.Lost,
			LostRange{protocol.Lost{From: l.From, To: l.To, Epoch: l.Epoch, Skipped: l.Skipped}, l.At})
	}
	if j.Format != r.version() {
		return fmt.Errorf("record of version %d has the fields of version %d", j.Format, r.version())
	}
	return r.validate()
}

func fromMs(ms int64) (time.Duration, error) {
	d := time.Duration(ms) * time.Millisecond
	if ms < 0 || d.Milliseconds() != ms {
		return 0, fmt.Errorf("%d ms is out of range", ms)
	}
	return d, nil
}

func (*LogRecord) limit() int64 { return maxLogBytes }

func (r *LogRecord) stamp(nonce string, c *Catalog, old *LogRecord) {
	r.Write, r.Updated, r.Revision = nonce, c.cfg.Now().UTC(), 1
	if old != nil {
		r.Revision = old.Revision + 1
	}
}

// clone returns a copy that can be modified without affecting r.
func (r *LogRecord) clone() *LogRecord {
	n := *r
	n.History, n.Lost, n.Holds = slices.Clone(r.History), slices.Clone(r.Lost), slices.Clone(r.Holds)
	n.Declared = r.Declared.clone()
	return &n
}

// decodeStrict decodes body into a struct. The format argument points to the struct's version
// field. A version above the newest supported one yields ErrNewer, whatever fields the record has.
// In a supported version, unknown fields are errors, because the next write would silently drop
// them.
func decodeStrict(body []byte, into any, format *int, newest int) error {
	d := json.NewDecoder(bytes.NewReader(body))
	d.DisallowUnknownFields()
	err := d.Decode(into)
	if _, end := d.Token(); err == nil && end != io.EOF {
		err = fmt.Errorf("record has trailing data")
	}
	v := *format
	if err != nil {
		// Read only the version, which shows whether the record is corrupt or too new.
		var only struct {
			Format *int `json:"format"`
		}
		if json.Unmarshal(body, &only) != nil {
			return err
		}
		if v = 0; only.Format != nil {
			v = *only.Format
		}
	}
	switch {
	case v < 1:
		return fmt.Errorf("record has no valid format version")
	case v > newest:
		return fmt.Errorf("%w: it has version %d, this program knows up to %d: upgrade it", ErrNewer, v, newest)
	}
	return err
}

func keyed(key string, err error) error { return fmt.Errorf("object %s: %w", key, err) }

func errTooLong(n int, limit int64) error {
	return fmt.Errorf("record would have %d bytes, the limit is %d", n, limit)
}

package guest

import (
	"errors"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/input"
)

// fields maps the names of options to pointers, or the names in a description to values.
type fields map[string]any

// clientOptions takes the keys as pointers, so that an empty one is an error and not a missing one.
func clientOptions(c *btrlog.Config, keyFile, keys **string) fields {
	return fields{
		"nodes": &c.Nodes, "store": &c.StoreURL, "root": &c.Root, "credentials": &c.Credentials.Dir,
		"token_file": &c.Credentials.TokenFile, "key_file": keyFile, "keys": keys, "zone": &c.Zone,
		"no_forwarding": &c.NoForwarding, "opener": &c.Opener, "timeout": &c.Timeout,
		"max_datagram_bytes": &c.MaxDatagramBytes, "listing_lag": &c.ListingLag, "accept_lag": &c.AcceptLag,
	}
}

func logOptions(o *btrlog.LogOptions) fields {
	return fields{
		"survive": &o.Survive, "replicas": &o.Replicas, "write_quorum": &o.WriteQuorum, "zones": &o.Zones,
		"nodes": &o.Nodes, "window": &o.Window, "durability": &o.Durability, "segment_bytes": &o.SegmentBytes,
		"flush_age": &o.FlushAge, "retain_age": &o.RetainAge, "retain_bytes": &o.RetainBytes, "positions": &o.Positions,
	}
}

func markOptions(m *btrlog.Mark) fields {
	return fields{"kind": &m.Kind, "label": &m.Label, "trimmable": &m.Trimmable}
}

// declaring has the options of btrlog_open_writer that say what belongs to the log.
type declaring struct {
	whole        string
	parts, needs []string
	objects      bool
}

func (d *declaring) fields() fields {
	return fields{"whole": &d.whole, "parts": &d.parts, "needs": &d.needs, "objects": &d.objects}
}

// declaration keeps the difference between a list that is empty and one that is not given.
func (d *declaring) declaration() btrlog.Declaration {
	declared := btrlog.Declaration{Whole: btrlog.Ref{Name: d.whole}, Parts: d.parts, Objects: d.objects}
	if d.needs != nil {
		declared.Needs = make([]btrlog.Ref, len(d.needs))
	}
	for i, name := range d.needs {
		declared.Needs[i].Name = name
	}
	return declared
}

func updateOptions(u *btrlog.LogUpdate) fields {
	return fields{
		"flush_age": &u.FlushAge, "retain_age": &u.RetainAge, "retain_bytes": &u.RetainBytes, "zones": &u.Resize.Zones,
		"survive": &u.Resize.Survive, "replicas": &u.Resize.Replicas, "write_quorum": &u.Resize.WriteQuorum,
	}
}

func holdOptions(h *btrlog.Hold) fields {
	return fields{
		"name": &h.Name, "from_lsn": &h.From, "expiry": &h.Expiry, "stuck_after": &h.StuckAfter, "log_id": &h.Log,
	}
}

func moveOptions(o *btrlog.WriterOptions) fields {
	return fields{"nodes": &o.Nodes, "replace": &o.Replace, "write_quorum": &o.WriteQuorum}
}

func writerOptions(o *btrlog.WriterOptions) fields {
	return moveOptions(o).with(fields{
		"if_silent_for": &o.IfSilentFor, "window_bytes": &o.WindowBytes, "retain_records": &o.RetainRecords,
		"retain_bytes": &o.RetainBytes, "no_appends": &o.NoAppends, "log_id": &o.Log, "resumes": &o.Resumes,
		"generation": &o.Generation,
	})
}

func (o *ownership) fields() fields {
	return fields{
		"takeover_after": &o.takeoverAfter, "stand_by": &o.standBy, "force": &o.force, "healthy_for": &o.healthyFor,
	}
}

func (f fields) with(more fields) fields {
	maps.Copy(f, more)
	return f
}

func (f fields) names() []string { return slices.Sorted(maps.Keys(f)) }

func (f fields) parse(options [][2]string) error {
	for _, o := range options {
		field, known := f[o[0]]
		if !known {
			return Refuse(btrlog.ErrInvalid, "unknown option %q; this call has %s", o[0], strings.Join(f.names(), ", "))
		}
		if want, err := set(o[0], field, o[1]); err != nil {
			return Refuse(btrlog.ErrInvalid, "option %s is %q, but must be %s", o[0], o[1], want)
		}
	}
	return nil
}

func items(list string) []string {
	return strings.FieldsFunc(list, func(r rune) bool { return r == ',' || r == ' ' })
}

// wholeNumber reads a number. An option that counts bytes also takes a size.
func wholeNumber(option, text string) (n int64, want string, err error) {
	n, err = input.Int(text, 64) // first, because a negative number turns some limits off, and is no size
	if err == nil || !strings.HasSuffix(option, "_bytes") {
		return n, "a whole number", err
	}
	n, err = input.Size(text)
	return n, "a size, such as 4096, 64KiB or 1.5GB", err
}

func set(option string, field any, text string) (want string, err error) {
	switch p := field.(type) {
	case *time.Duration:
		*p, err = input.Duration(text)
		return "a duration with a unit, such as 1.5s or 7d", err
	case *int:
		n, want, err := wholeNumber(option, text)
		*p = int(n) // the library is built only for 64 bits
		return want, err
	case *int64:
		*p, want, err = wholeNumber(option, text)
		return want, err
	case *uint64:
		*p, err = input.Uint(text, 64)
		return "a whole number that is not negative", err
	case *btrlog.LSN:
		*(*uint64)(p), err = input.Uint(text, 64)
		return "an LSN", err
	case *btrlog.Epoch:
		*(*uint64)(p), err = input.Uint(text, 64)
		return "an epoch", err
	case *btrlog.LogID:
		*(*uint64)(p), err = strconv.ParseUint(text, 16, 64)
		return "a log's id, in hexadecimal digits", err
	case *bool:
		*p, err = input.Bool(text)
		return "true or false", err
	case *[]string:
		*p = items(text)
	case *map[string]string:
		*p = map[string]string{}
		for _, pair := range items(text) {
			key, value, ok := strings.Cut(pair, "=")
			if !ok {
				return "a list of old=new", errors.ErrUnsupported
			}
			(*p)[key] = value
		}
	default:
		v := reflect.ValueOf(field).Elem()
		if v.Kind() == reflect.Pointer {
			v.Set(reflect.New(v.Type().Elem()))
			return set(option, v.Interface(), text)
		}
		v.SetString(text)
	}
	return "", nil
}

package index

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/gob"
	"errors"
	"hash/crc32"

	"github.com/btrlog/btrlog/internal/base/timelimit"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// The stored index is the magic, a stream of gob values, and the CRC-32C of both. The values are a
// head and then its parts. JSON would take several seconds to decode for 100,000 logs.

const (
	// magic ends with the format's version.
	magic = "btrlog-index\x00\x01"
	// partNames bounds a part, and so the memory that the encoder needs for it.
	partNames = 10_000
)

var (
	castagnoli = crc32.MakeTable(crc32.Castagnoli)
	errDamaged = errors.New("the stored index is damaged, or has another format")
)

type head struct {
	Listing   Listing
	Ensembles map[string]protocol.Ensemble
	Parts     int
}

type part struct {
	Logs       []*Log
	Tombstones []meta.Listed
	// Unusable names the logs whose metadata could not be used.
	Unusable []string
}

// errWasUnusable stands for the error that the process met which stored the index.
var errWasUnusable = errors.New("its metadata was unusable when the logs were last listed")

// Store stores the index, if it saves more than one page of reads.
// Errors: meta.ErrUnavailable.
func (x *Index) Store(ctx context.Context) error {
	if x.prefix != "" || x.Names() <= meta.PageNames {
		return nil
	}
	if err := x.ReadRoles(ctx); err != nil {
		return err
	}
	body, err := encode(x.contents())
	if err != nil {
		return err
	}
	return x.catalog.StoreIndex(ctx, body)
}

func (x *Index) contents() (head, []part) {
	x.mu.Lock()
	defer x.mu.Unlock()
	h := head{Listing: x.listing, Ensembles: map[string]protocol.Ensemble{}, Parts: len(x.slots)/partNames + 1}
	parts := make([]part, h.Parts)
	n := 0
	for name, s := range x.slots {
		p := &parts[n/partNames]
		n++
		switch {
		case s.log == nil:
			p.Tombstones = append(p.Tombstones, meta.Listed{Name: name, Version: s.version})
		case s.log.err != nil:
			p.Unusable = append(p.Unusable, name)
		default:
			p.Logs = append(p.Logs, s.log)
			h.Ensembles[s.log.Ensemble] = s.log.members
		}
	}
	return h, parts
}

func encode(h head, parts []part) ([]byte, error) {
	b := bytes.NewBufferString(magic)
	e := gob.NewEncoder(b)
	err := e.Encode(h)
	for i := 0; err == nil && i < len(parts); i++ {
		err = e.Encode(&parts[i])
	}
	return binary.LittleEndian.AppendUint32(b.Bytes(), crc32.Checksum(b.Bytes(), castagnoli)), err
}

func decode(body []byte) (h head, parts []part, err error) {
	end := len(body) - crc32.Size
	if end < len(magic) || string(body[:len(magic)]) != magic ||
		crc32.Checksum(body[:end], castagnoli) != binary.LittleEndian.Uint32(body[end:]) {
		return h, nil, errDamaged
	}
	d := gob.NewDecoder(bytes.NewReader(body[len(magic):end]))
	err = d.Decode(&h)
	for err == nil && len(parts) < h.Parts {
		parts = append(parts, part{})
		err = d.Decode(&parts[len(parts)-1])
	}
	return h, parts, err
}

// Recall adds the stored index, unless an earlier call has looked for it. One that is damaged or
// too new counts as missing, because the records can replace it. Errors: meta.ErrUnavailable.
func (x *Index) Recall(ctx context.Context) error {
	x.mu.Lock()
	recalled := x.recalled
	x.mu.Unlock()
	if recalled {
		return nil
	}
	defer timelimit.Pause(ctx)() // the backend limits a stalled read, and a large one takes its time
	body, err := x.catalog.LoadIndex(ctx)
	if err != nil {
		return err
	}
	h, parts, damage := decode(body)
	x.mu.Lock()
	defer x.mu.Unlock()
	if damage == nil && !x.recalled {
		x.adopt(&h, parts)
	}
	x.recalled = true
	return nil
}

// adopt adds the names that the index lacks. Callers hold mu.
func (x *Index) adopt(h *head, parts []part) {
	add := func(name string, s slot) {
		if _, known := x.slots[name]; !known {
			x.slots[name] = s
		}
	}
	for _, p := range parts {
		for _, log := range p.Logs {
			log.members = h.Ensembles[log.Ensemble]
			log.share()
			add(log.Name, slot{version: log.Version, log: log})
		}
		for _, t := range p.Tombstones {
			add(t.Name, slot{version: t.Version})
		}
		for _, name := range p.Unusable {
			add(name, slot{log: &Log{Name: name, err: errWasUnusable}})
		}
	}
	if x.listing.At.IsZero() {
		x.listing = h.Listing
	}
}

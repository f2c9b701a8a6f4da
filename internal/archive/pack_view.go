package archive

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore"
)

// A pack holds the records of many tenants, so a node must not hand it to a client unfiltered.
// Instead, the node serves a view of the pack for one log. The view has the pack's size and layout,
// so a reader needs no special code for it. The members of other logs are replaced with zeros.
// Their directory entries keep only the log id, which a reader needs to search the directory.

const (
	// SegmentDir and PackDir are the archive's directories below the root.
	SegmentDir = "arch/"
	PackDir    = "pack/"
	// ViewDir exists only on a node's store proxy. The key "view/<log id>/pack/…" is the view of
	// "pack/…" for that log.
	ViewDir = "view/"
)

// ViewOf maps a path in PackDir to the path under which a node serves one log's view of the same
// content. Both paths are relative to the root. Paths outside PackDir are returned unchanged.
func ViewOf(path string, log protocol.LogID) string {
	if !strings.HasPrefix(path, PackDir) {
		return path
	}
	return ViewDir + log.String() + "/" + path
}

// GetPackView is like the object store's Get for a pack, but reveals only one log's records. It
// returns the store's errors, ErrDamaged, ErrTooNew or ErrUnavailable.
func (a *Archive) GetPackView(
	ctx context.Context, key string, log protocol.LogID, r objstore.Range,
) (io.ReadCloser, objstore.Info, error) {
	k, err := a.parsePackName(key)
	if err != nil {
		return nil, objstore.Info{}, fmt.Errorf("%w: %w", objstore.ErrInvalid, err)
	}
	body, info, err := a.store.Get(ctx, key, r)
	if err != nil {
		return nil, info, err
	}
	from, to, _ := r.Resolve(info.Size) // the store has accepted the range
	v := &packView{ReadCloser: body, at: from}
	if err := v.prepare(ctx, a, &pack{packKey: k, name: key, size: info.Size}, log, to); err != nil {
		body.Close()
		if errors.Is(err, errPackGone) {
			err = fmt.Errorf("%w: %w", objstore.ErrNotFound, err)
		}
		return nil, info, err
	}
	return v, info, nil
}

// packView filters a range of a pack.
type packView struct {
	io.ReadCloser
	at      int64      // offset of the next byte
	visible []viewPart // all other bytes read as zeros
}

// viewPart is a visible part of a pack. If the text field is not nil, it replaces the pack's own
// bytes.
type viewPart struct {
	offset, size int64
	text         []byte
}

func (v *packView) prepare(ctx context.Context, a *Archive, p *pack, log protocol.LogID, end int64) error {
	t, err := a.packTail(ctx, p)
	if err != nil {
		return err
	}
	last, n := t.block(len(t.fences) - 1)
	v.visible = []viewPart{{0, packHeadBytes, nil}, {last + n, p.size - last - n, nil}}
	if v.at < t.directory {
		if err := a.membersOf(ctx, p, log, func(m *member) {
			v.visible = append(v.visible, viewPart{m.offset, m.size, nil})
		}); err != nil {
			return err
		}
	}
	for i := range t.fences {
		offset, size := t.block(i)
		if offset >= end || offset+size <= v.at {
			continue
		}
		block, err := a.packBlock(ctx, p, t, i)
		if err != nil {
			return err
		}
		text := make([]byte, 0, size)
		for _, m := range block {
			if m.key.Log != log {
				m = member{key: Key{Log: m.key.Log, Label: 1, First: 1, Last: 1, Kind: Committed},
					offset: packHeadBytes, size: minObjectBytes}
			}
			text = m.append(text, t.version)
		}
		v.visible = append(v.visible, viewPart{offset, size, binary.LittleEndian.AppendUint32(text, crc(text))})
	}
	return nil
}

// Read returns bytes of one visible part, or of one gap between them.
func (v *packView) Read(b []byte) (int, error) {
	var in *viewPart
	for i := range v.visible {
		s := &v.visible[i]
		if s.offset <= v.at && v.at < s.offset+s.size {
			in, b = s, b[:min(int64(len(b)), s.offset+s.size-v.at)]
		} else if s.offset > v.at {
			b = b[:min(int64(len(b)), s.offset-v.at)]
		}
	}
	n, err := v.ReadCloser.Read(b)
	if in == nil {
		clear(b[:n])
	} else if in.text != nil {
		copy(b[:n], in.text[v.at-in.offset:])
	}
	v.at += int64(n)
	return n, err
}

// Views returns the store as the tenant of a log reads it through a node. The root is empty or ends
// in a slash.
func Views(store objstore.Store, root string, log protocol.LogID) objstore.Store {
	return packViews{store, root, log}
}

// packViews replaces each pack with a view that contains only one log's records, because a node
// never shows one tenant the records of another.
type packViews struct {
	objstore.Store
	root string
	log  protocol.LogID
}

func (s packViews) view(key string) string {
	if path, ok := strings.CutPrefix(key, s.root); ok {
		return s.root + ViewOf(path, s.log)
	}
	return key
}

func (s packViews) Get(ctx context.Context, key string, r objstore.Range) (io.ReadCloser, objstore.Info, error) {
	return s.Store.Get(ctx, s.view(key), r)
}

func (s packViews) Head(ctx context.Context, key string) (objstore.Info, error) {
	return s.Store.Head(ctx, s.view(key))
}

func (s packViews) List(ctx context.Context, prefix, after string, limit int) (objstore.Page, error) {
	view := s.view(prefix)
	page, err := s.Store.List(ctx, view, s.view(after), limit)
	for i := range page.Objects {
		page.Objects[i].Key = prefix + strings.TrimPrefix(page.Objects[i].Key, view)
	}
	return page, err
}

package localdir

import (
	"net/url"
	"path/filepath"
	"strings"
	"unicode/utf8"

	"github.com/btrlog/btrlog/objstore"
)

// A key maps to a path as follows. The last element is the file name. Every other element becomes a
// directory with the suffix ".d", so that "a" and "a/b" can both exist.
//
//   - "%" is escaped as %25. A leading "." and the "." of a final ".d" are escaped as %2E.
//   - An element longer than nameBytes is split into continuation directories with the suffix "%+".
//     File systems allow only 255 bytes per name, but an element may have 1024.
//   - If the split leaves "." or ".." as the file name, the first "." is escaped as %2E.
//
// Names with a leading dot in the top directory are reserved for the store.
const (
	nameBytes  = 200
	dirSuffix  = ".d"
	contSuffix = "%+"
)

// path returns the file path for a valid key.
func (s *Store) path(key string) string {
	elems := strings.Split(key, "/")
	parts := []string{s.dir}
	for i, e := range elems {
		cont, last := encodeElement(e)
		parts = append(parts, cont...)
		if i < len(elems)-1 {
			last += dirSuffix
		} else if last == "." || last == ".." {
			last = "%2E" + last[1:]
		}
		parts = append(parts, last)
	}
	return filepath.Join(parts...)
}

func (s *Store) dirOf(path string) string { return filepath.Dir(path) }

// encodeElement returns the names of the continuation directories and the last name.
func encodeElement(e string) (cont []string, last string) {
	e = strings.ReplaceAll(e, "%", "%25")
	if strings.HasPrefix(e, ".") {
		e = "%2E" + e[1:]
	}
	if strings.HasSuffix(e, dirSuffix) {
		e = e[:len(e)-len(dirSuffix)] + "%2Ed"
	}
	for len(e) > nameBytes {
		// Do not split an escape sequence or a character. The split point depends only on the
		// preceding bytes, so elements with a common prefix share directories.
		n := nameBytes
		for e[n-1] == '%' || e[n-2] == '%' || !utf8.RuneStart(e[n]) {
			n--
		}
		cont = append(cont, e[:n]+contSuffix)
		e = e[n:]
	}
	return cont, e
}

// node is a decoded directory entry.
type node struct {
	key  string // the object's key, or the common prefix of a directory's keys
	name string // in the directory
	dir  bool
	cont bool // a continuation directory
}

// decodeEntry decodes an entry of a directory whose keys begin with base. ok is false if the store
// could not have created the entry.
func decodeEntry(base, name string, isDir bool) (n node, ok bool) {
	n = node{name: name, dir: isDir}
	piece := name
	if isDir {
		switch {
		case strings.HasSuffix(name, contSuffix):
			piece, n.cont = strings.TrimSuffix(name, contSuffix), true
		case strings.HasSuffix(name, dirSuffix):
			piece = strings.TrimSuffix(name, dirSuffix)
		default:
			return n, false
		}
	}
	raw, err := url.PathUnescape(piece)
	if err != nil || raw == "" {
		return n, false
	}
	n.key = base + raw
	if isDir && !n.cont {
		n.key += "/"
	}
	return n, true
}

// owns reports whether path is the canonical path for key. Files under other names are not objects.
func (s *Store) owns(key, path string) bool {
	return objstore.CheckKey(key) == nil && s.path(key) == path
}

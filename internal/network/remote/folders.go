package remote

import (
	"crypto/rand"
	"slices"
	"strings"
)

// mostFolders bounds the requests of a trial, for which one request of the work waits.
const mostFolders = 4

// folder is a place in which a request has succeeded.
type folder struct {
	prefix  string // empty, or ends in a slash
	scratch string // the key that the trials use there
}

// folders holds the highest folders of some keys. None of them lies in another. Its array is never
// changed, so a copy needs no lock.
type folders []folder

// covers reports whether a key lies in one of the folders, or below it.
func (all folders) covers(key string) bool {
	return slices.ContainsFunc(all, func(f folder) bool { return strings.HasPrefix(key, f.prefix) })
}

// add notes the folder of a key. If there are too many, the deepest gives way.
func (all *folders) add(key string) {
	prefix := key[:strings.LastIndexByte(key, '/')+1]
	if all.covers(key) || len(*all) == mostFolders && depth(prefix) >= depth((*all)[mostFolders-1].prefix) {
		return
	}
	kept := slices.DeleteFunc(slices.Clone(*all), func(f folder) bool { return strings.HasPrefix(f.prefix, prefix) })
	// No record has such a name, and the readers of exported tables skip it.
	kept = append(kept, folder{prefix, prefix + ".probe-" + rand.Text()})
	slices.SortStableFunc(kept, func(a, b folder) int { return depth(a.prefix) - depth(b.prefix) })
	*all = kept[:min(len(kept), mostFolders)]
}

func depth(prefix string) int { return strings.Count(prefix, "/") }

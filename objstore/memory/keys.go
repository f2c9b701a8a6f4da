package memory

import (
	"iter"
	"slices"
	"sort"
)

// runKeys bounds a run. A new key moves at most that many others.
const runKeys = 512

// keys is an ordered set. It consists of sorted runs, none of them empty, so that a store with
// millions of objects need not sort or copy all keys after each change.
type keys [][]string

// find returns the run in which a key is or belongs, and its place there.
func (k keys) find(key string) (run, at int) {
	run = max(sort.Search(len(k), func(i int) bool { return k[i][0] > key })-1, 0)
	at, _ = slices.BinarySearch(k[run], key)
	return run, at
}

// add adds a key that is not in the set.
func (k *keys) add(key string) {
	if len(*k) == 0 {
		*k = keys{{key}}
		return
	}
	run, at := k.find(key)
	grown := slices.Insert((*k)[run], at, key)
	(*k)[run] = grown
	if len(grown) > runKeys {
		(*k)[run] = grown[:runKeys/2]
		*k = slices.Insert(*k, run+1, slices.Clone(grown[runKeys/2:]))
	}
}

// remove removes a key that is in the set.
func (k *keys) remove(key string) {
	run, at := k.find(key)
	(*k)[run] = slices.Delete((*k)[run], at, at+1)
	if len((*k)[run]) == 0 {
		*k = slices.Delete(*k, run, run+1)
	}
}

// from iterates over the keys that are not below the given one.
func (k keys) from(first string) iter.Seq[string] {
	return func(yield func(string) bool) {
		if len(k) == 0 {
			return
		}
		for run, at := k.find(first); run < len(k); run, at = run+1, 0 {
			for _, key := range k[run][at:] {
				if !yield(key) {
					return
				}
			}
		}
	}
}

package raftlst

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/btrlog/btrlog/lst"
)

// ErrKeyNotFound is returned for a key that has no value. Raft recognizes this error by its text.
var ErrKeyNotFound = errors.New("not found")

// stablePrefix precedes every key of the stable store. It leaves other prefixes free for future
// use, and allows empty keys, which lst would refuse.
const stablePrefix = "s"

// Set stores a value of at most 32 KiB under a key of at most 1,023 bytes.
func (s *Store) Set(key, val []byte) error {
	var b lst.Batch
	b.Put(append([]byte(stablePrefix), key...), val)
	if _, err := s.db.Commit(&b, lst.Forced); err != nil {
		return s.failed(fmt.Sprintf("key %q", key), err)
	}
	return nil
}

// Get returns the value of key, or ErrKeyNotFound. The caller owns the returned slice.
func (s *Store) Get(key []byte) ([]byte, error) {
	v, err := s.db.View().GetKV(append([]byte(stablePrefix), key...), nil)
	if errors.Is(err, lst.ErrNotFound) {
		return nil, ErrKeyNotFound
	}
	if err != nil {
		return nil, s.failed(fmt.Sprintf("key %q", key), err)
	}
	return v, nil
}

// SetUint64 stores val under key as eight big-endian bytes.
func (s *Store) SetUint64(key []byte, val uint64) error {
	return s.Set(key, binary.BigEndian.AppendUint64(nil, val))
}

// GetUint64 returns the number that SetUint64 stored under key, or ErrKeyNotFound.
func (s *Store) GetUint64(key []byte) (uint64, error) {
	v, err := s.Get(key)
	if err != nil {
		return 0, err
	}
	if len(v) != 8 {
		return 0, fmt.Errorf("raftlst: %s: the value of key %q has %d bytes, but a uint64 needs 8", s.dir, key, len(v))
	}
	return binary.BigEndian.Uint64(v), nil
}

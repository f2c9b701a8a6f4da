// Package proof keeps a Merkle tree over a log, and publishes signed checkpoints in the format of
// transparency logs. With the public key and a checkpoint, anyone can check that a record is in the
// log, or that the archive is what was signed.
//
// Nothing in the object store is trusted. A rollback can be seen only against a checkpoint that was
// kept elsewhere. integrations/streams/FORMAT.md has the formats.
package proof

import (
	"bytes"
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"

	"golang.org/x/mod/sumdb/note"
	"golang.org/x/mod/sumdb/tlog"

	"github.com/btrlog/btrlog"
)

// ErrMismatch means that something is not what was signed.
var ErrMismatch = errors.New("not what was signed")

func mismatch(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrMismatch, fmt.Sprintf(format, args...))
}

// Checkpoint fixes the records of a log from First to Last.
type Checkpoint struct {
	Log         string
	ID          btrlog.LogID
	First, Last btrlog.LSN
	Root        tlog.Hash
}

// size returns the number of leaves. Leaf 0 is the record First.
func (c Checkpoint) size() int64 { return int64(c.Last + 1 - c.First) }

// origin names the tree. It has the log's ID, so a checkpoint says nothing about a later log of the
// same name.
func (c Checkpoint) origin() string { return fmt.Sprintf("btrlog/%s/%v/%d", c.Log, c.ID, c.First) }

// text returns what is signed.
func (c Checkpoint) text() string { return fmt.Sprintf("%s\n%d\n%v\n", c.origin(), c.size(), c.Root) }

// Parse reads a signed checkpoint without checking its signature.
func Parse(signed []byte) (c Checkpoint, err error) {
	origin, rest, _ := strings.Cut(string(signed), "\n")
	var size btrlog.LSN
	var root string
	_, err = fmt.Sscanf(strings.ReplaceAll(origin, "/", " ")+" "+rest, "btrlog %s %x %d %d\n%s", &c.Log, &c.ID,
		&c.First, &size, &root)
	c.Last = c.First + size - 1
	if err == nil {
		c.Root, err = tlog.ParseHash(root)
	}
	// Only the one spelling that a signer writes is accepted.
	if err != nil || c.First == 0 || c.First > 1<<62 || size > 1<<60 ||
		!bytes.HasPrefix(signed, []byte(c.text()+"\n")) {
		return Checkpoint{}, mismatch("this is no checkpoint of a log")
	}
	return c, nil
}

// Open returns a checkpoint if one of the public keys has signed it.
func Open(signed []byte, publicKeys ...string) (Checkpoint, error) {
	if len(publicKeys) == 0 {
		return Checkpoint{}, fmt.Errorf("%w: no public key was given", btrlog.ErrInvalid)
	}
	var verifiers []note.Verifier
	seen := map[string]bool{} // package note refuses a key that it gets twice
	for _, key := range publicKeys {
		v, err := note.NewVerifier(key)
		if err != nil {
			return Checkpoint{}, fmt.Errorf("%w: a public key has the form NAME+ID+KEY", btrlog.ErrInvalid)
		}
		if !seen[key] {
			verifiers = append(verifiers, v)
			seen[key] = true
		}
	}
	if _, err := note.Open(signed, note.VerifierList(verifiers...)); err != nil {
		return Checkpoint{}, mismatch("the checkpoint is damaged, or was signed with another key: %v", err)
	}
	return Parse(signed)
}

// PublicKey returns the public key for a secret one from [note.GenerateKey].
func PublicKey(secret string) (string, error) {
	signer, err := note.NewSigner(secret)
	if err != nil {
		return "", fmt.Errorf("%w: this is no secret key for checkpoints", btrlog.ErrInvalid)
	}
	// A secret key is PRIVATE+KEY+NAME+ID+DATA. The data is one byte for the algorithm, and the
	// seed.
	seed, err := base64.StdEncoding.DecodeString(strings.SplitN(secret, "+", 5)[4])
	if err != nil {
		return "", err
	}
	return note.NewEd25519VerifierKey(signer.Name(), ed25519.NewKeyFromSeed(seed[1:]).Public().(ed25519.PublicKey))
}

// leaf is what the tree knows of a record. It lacks the epoch, which a takeover may change.
type leaf struct {
	lsn      btrlog.LSN
	position btrlog.Position
	digest   [sha256.Size]byte
}

func leafOf(r btrlog.Record) leaf {
	return leaf{lsn: r.LSN, position: r.Position, digest: sha256.Sum256(r.Data)}
}

func (l leaf) hash() tlog.Hash {
	b := binary.BigEndian.AppendUint64(make([]byte, 0, 48), uint64(l.lsn))
	b = binary.BigEndian.AppendUint64(b, uint64(l.position))
	b = append(b, l.digest[:]...)
	return tlog.RecordHash(b)
}

package postgres

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/own"
)

// One object, the index, says which backups exist (FORMAT.md). It changes only by
// conditional writes. It would be simpler to store one object per backup and list them. But a
// listing may lag, and retention would then miss a backup and trim the WAL that the backup needs.
const (
	backupVersion = 1
	// homeVersion is the version of an index that has a backup or a lease with a home.
	homeVersion = 2
	indexKey    = "backups.json"
	contentsKey = "/contents.json"

	// requestTimeout limits one request to the object store.
	requestTimeout = 5 * time.Minute

	// DefaultPatience is how long a backup or a restore waits for a failing store or an absent
	// receiver.
	DefaultPatience = time.Minute
)

// Backup describes a complete base backup.
type Backup struct {
	ID string `json:"id"`
	// Timeline, Start and End identify the WAL that makes the backup consistent.
	Timeline Timeline `json:"timeline"`
	Start    LSN      `json:"start"`
	End      LSN      `json:"end"`
	// Finished is a time on the server's clock. Every commit before the LSN in End happened at or
	// before this time.
	Finished time.Time `json:"finished"`
	Bytes    int64     `json:"bytes"`

	// Home is the directory of the backup's objects, if it has format version 2. Only such a backup
	// can have the following fields.
	Home string `json:"home,omitempty"`
	// StoredBytes is the size in the object store.
	StoredBytes int64 `json:"stored_bytes,omitempty"`
	// Parent is the ID of the backup on which this incremental one builds.
	Parent string `json:"parent,omitempty"`
	// Standby means that the backup is the copy of a standby.
	Standby bool `json:"standby,omitempty"`
	// Damaged means that the server found pages with wrong checksums.
	Damaged bool `json:"damaged,omitempty"`
}

// dir returns the directory of the backup's objects.
func (b Backup) dir() string { return cmp.Or(b.Home, b.ID) }

// contentsKey has the ID in it, because an attempt that was given up may still write to the home.
func (b Backup) contentsKey() string {
	if b.Home == "" {
		return b.ID + contentsKey
	}
	return b.Home + "/" + b.ID + ".json"
}

func (b Backup) leadsTo(lineage Lineage) bool {
	span, ok := lineage.Find(b.Timeline)
	return ok && b.End <= span.End
}

type backupIndex struct {
	Version int                    `json:"version"`
	Nonce   string                 `json:"nonce"`   // keeps an ETag from repeating
	Backups []Backup               `json:"backups"` // in order of completion
	Running map[string]backupLease `json:"running,omitempty"`
	Garbage map[string]time.Time   `json:"garbage,omitempty"` // since when each ID has been unwanted
}

// backupLease protects a backup in progress. It also keeps the log from being trimmed beyond
// Position.
type backupLease struct {
	Position btrlog.Position `json:"position"`
	Renewed  time.Time       `json:"renewed"`
	// Home and Parent are those of the Backup.
	Home   string `json:"home,omitempty"`
	Parent string `json:"parent,omitempty"`
	// Resumable means that another backup may take over the home, once this one is Stopped or
	// silent.
	Resumable bool `json:"resumable,omitempty"`
	Stopped   bool `json:"stopped,omitempty"`
}

func (x *backupIndex) has(id string) bool {
	return slices.ContainsFunc(x.Backups, func(b Backup) bool { return b.ID == id })
}

// version returns the lowest version that describes the index, so that older programs can read it
// whenever they understand it.
func (x *backupIndex) version() int {
	for _, lease := range x.Running {
		if lease.Home != "" {
			return homeVersion
		}
	}
	if slices.ContainsFunc(x.Backups, func(b Backup) bool { return b.Home != "" }) {
		return homeVersion
	}
	return backupVersion
}

// backupContents lists what a backup consists of.
type backupContents struct {
	Backup   Backup            `json:"backup"` // a copy, in case the index is lost
	Settings map[string]string `json:"settings"`
	Streams  []backupStream    `json:"streams"`
	// DataDir is empty if the backup's role could not read it.
	DataDir     string   `json:"data_directory,omitempty"`
	Salt        string   `json:"salt,omitempty"`
	Compression string   `json:"compression,omitempty"`
	Ancestors   []Backup `json:"ancestors,omitempty"` // oldest first
	BlockBytes  int64    `json:"block_bytes,omitempty"`
	// PageChecksums means that the server had them for this backup and all of its ancestors.
	PageChecksums bool `json:"page_checksums,omitempty"`
	// CutFilesWhole means that an incremental backup has each file whole that a vacuum has
	// shortened.
	CutFilesWhole bool `json:"cut_files_whole,omitempty"`
}

// The names of the streams that every backup has. The stream of a tablespace is named "<OID>.tar".
const (
	baseStream     = "base.tar"
	manifestStream = "backup_manifest"
)

type backupStream struct {
	Name     string   `json:"name"`
	Location string   `json:"location,omitempty"` // of a tablespace
	Parts    []string `json:"parts"`              // the SHA-256 of each
}

func checksum(data []byte) string { return fmt.Sprintf("%x", sha256.Sum256(data)) }

// sealed is the stored form of the index and the contents.
type sealed struct {
	SHA256 string          `json:"sha256"`
	Value  json.RawMessage `json:"value"`
}

func seal(value any) ([]byte, error) {
	text, err := json.Marshal(value)
	if err != nil {
		return nil, err
	}
	return json.Marshal(sealed{checksum(text), text})
}

// folder has the backups of all logs.
const folder = "pg"

// backupStore is the part of the object store that holds one log's backups.
type backupStore struct{ own.Objects }

// backupStore reaches only the plain objects if the Snapshot has no reader.
func (s *Snapshot) backupStore(patience time.Duration) backupStore {
	if s.reader == nil {
		return backupsIn(own.PlainObjects(s.client, s.info.ID, folder), patience)
	}
	return backupsIn(own.ObjectsOf(s.client, s.reader, folder), patience)
}

func backupsIn(objects own.Objects, patience time.Duration) backupStore {
	b := backupStore{Objects: objects}
	b.Patience = cmp.Or(patience, DefaultPatience)
	b.Timeout = requestTimeout
	return b
}

// Backups returns the backups that the log's index lists, oldest first.
func (s *Snapshot) Backups(ctx context.Context) (backups []Backup, err error) {
	index, err := s.backupStore(queryTimeout).readIndex(ctx)
	return index.Backups, err
}

func (b backupStore) damaged(key string) error {
	return fmt.Errorf("%w: %s in %v has the wrong checksum", objstore.ErrDamaged, b.Key(key), b.Objects)
}

// isPlain reports whether an object is never encrypted. It holds no data, and must not depend on
// old keys.
func isPlain(key string) bool {
	return key == indexKey || key == verificationsKey || key == verdictsKey
}

// placeOf returns the folder with the encryption that an object has.
func (b backupStore) placeOf(key string) own.Objects {
	if isPlain(key) {
		return b.Plain()
	}
	return b.Objects
}

func (b backupStore) readContents(ctx context.Context, backup Backup) (*backupContents, error) {
	c := new(backupContents)
	return c, b.readSealed(ctx, backup.contentsKey(), c)
}

func (b backupStore) readSealed(ctx context.Context, key string, value any) error {
	body, _, err := b.placeOf(key).Get(ctx, key, objstore.MaxBodyBytes)
	if err != nil {
		return err
	}
	return b.unseal(key, body, value)
}

func (b backupStore) unseal(key string, body []byte, value any) error {
	var s sealed
	if json.Unmarshal(body, &s) != nil || checksum(s.Value) != s.SHA256 {
		return b.damaged(key)
	}
	if err := json.Unmarshal(s.Value, value); err != nil {
		return err
	}
	if x, ok := value.(*backupIndex); ok && (x.Running == nil || x.Garbage == nil) { // They were null.
		return fmt.Errorf("%w: %s in %v is malformed", objstore.ErrDamaged, b.Key(key), b.Objects)
	}
	return nil
}

func newBackupIndex() backupIndex {
	return backupIndex{Version: backupVersion, Running: map[string]backupLease{}, Garbage: map[string]time.Time{}}
}

func (b backupStore) readIndex(ctx context.Context) (backupIndex, error) {
	body, _, err := b.Plain().Get(ctx, indexKey, objstore.MaxBodyBytes)
	return b.decodeIndex(body, err)
}

// decodeIndex takes the result of a read. A log without an index has no backups.
func (b backupStore) decodeIndex(body []byte, err error) (backupIndex, error) {
	index := newBackupIndex()
	if errors.Is(err, objstore.ErrNotFound) {
		return index, nil
	}
	if err == nil {
		err = b.unseal(indexKey, body, &index)
	}
	if errors.Is(err, objstore.ErrDamaged) {
		err = fmt.Errorf("%w; 'btrlog pg backup --relist' rebuilds it", err)
	}
	if index.Version != backupVersion && index.Version != homeVersion {
		err = fmt.Errorf("%s has format version %d; use a newer release of btrlog", b.Key(indexKey), index.Version)
	}
	return index, err
}

// update changes the index atomically. After a lost reply, the function change may be called again
// on an index that it has already changed.
func (b backupStore) update(ctx context.Context, change func(*backupIndex) error) error {
	return b.rewriteIndex(ctx, false, change)
}

// rewriteIndex is like update, but can take a damaged index for an empty one.
func (b backupStore) rewriteIndex(ctx context.Context, evenIfDamaged bool, change func(*backupIndex) error) error {
	return b.Plain().Update(ctx, indexKey, func(body []byte, lost error) ([]byte, error) {
		index, err := b.decodeIndex(body, lost)
		if evenIfDamaged && errors.Is(err, objstore.ErrDamaged) {
			index = newBackupIndex()
		} else if err != nil {
			return nil, err
		}
		if err := change(&index); err != nil {
			return nil, err
		}
		index.Version, index.Nonce = index.version(), rand.Text()
		return seal(index)
	})
}

func (b backupStore) putSealed(ctx context.Context, key string, value any) error {
	body, err := seal(value)
	if err != nil {
		return err
	}
	return b.placeOf(key).Put(ctx, key, body)
}

// deleteObjects deletes everything in a directory that the index lists as garbage.
func (b backupStore) deleteObjects(ctx context.Context, dir string) error {
	_, err := b.Sweep(ctx, dir+"/", nil)
	return err
}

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
)

// One object, the index, says which backups exist (docs/format/POSTGRESQL.md). It changes only by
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

// backupStore is the part of the object store that holds one log's backups.
type backupStore struct {
	store    objstore.Store
	prefix   string
	patience time.Duration
	log      *btrlog.Reader // has the keys, if the log is encrypted
	// waiting, if not nil, learns of the first failure of each request that is repeated.
	waiting func(error)
	// underWay is set once a write has succeeded. The credentials are then right, so a refusal may
	// be lifted like any outage.
	underWay bool
}

func (s *Snapshot) backupStore(patience time.Duration) backupStore {
	store, root := s.client.ObjectStore()
	return backupStore{
		store:    store,
		prefix:   fmt.Sprintf("%spg/%v/", root, s.info.ID),
		patience: cmp.Or(patience, DefaultPatience),
		log:      s.reader,
	}
}

// Backups returns the log's current backups, oldest first.
func (s *Snapshot) Backups(ctx context.Context) (backups []Backup, err error) {
	b := s.backupStore(queryTimeout)
	err = b.retry(ctx, func(ctx context.Context) error {
		index, _, err := b.readIndex(ctx)
		backups = index.Backups
		return err
	})
	return backups, err
}

// retry repeats an idempotent request while its failures may be temporary.
func (b backupStore) retry(ctx context.Context, request func(context.Context) error) error {
	var giveUp time.Time
	for pause := retryAfter; ; pause = min(2*pause, maxPause) {
		brief, cancel := context.WithTimeout(ctx, requestTimeout)
		err := request(brief)
		cancel()
		raced := errors.Is(err, objstore.ErrPrecondition)
		refused := b.underWay && objstore.MayBeLifted(err)
		if !raced && !refused && !objstore.Retryable(err) && !errors.Is(err, objstore.ErrUnknown) {
			return err
		}
		if giveUp.IsZero() {
			giveUp = time.Now().Add(b.patience)
			if b.waiting != nil && !raced && ctx.Err() == nil {
				b.waiting(err)
			}
		}
		if time.Now().After(giveUp) || !sleep(ctx, pause) {
			return fmt.Errorf("the object store is %w: %w", btrlog.ErrUnavailable, err)
		}
	}
}

func (b backupStore) damaged(key string) error {
	return fmt.Errorf("%w: %s in %v has the wrong checksum", objstore.ErrDamaged, b.prefix+key, b.store)
}

// isPlain reports whether an object is never encrypted. It holds no data, and must not depend on
// old keys.
func isPlain(key string) bool { return key == indexKey || key == verificationsKey }

func (b backupStore) readContents(ctx context.Context, backup Backup) (*backupContents, error) {
	c := new(backupContents)
	return c, b.retry(ctx, func(ctx context.Context) error {
		_, err := b.readSealed(ctx, backup.contentsKey(), c)
		return err
	})
}

func (b backupStore) readSealed(ctx context.Context, key string, value any) (etag string, err error) {
	body, info, err := objstore.ReadAll(ctx, b.store, b.prefix+key, objstore.MaxBodyBytes)
	if err == nil && !isPlain(key) {
		body, err = b.log.DecryptObject(key, body)
	}
	if err != nil {
		return "", err
	}
	return info.ETag, b.unseal(key, body, value)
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
		return fmt.Errorf("%w: %s in %v is malformed", objstore.ErrDamaged, b.prefix+key, b.store)
	}
	return nil
}

func newBackupIndex() backupIndex {
	return backupIndex{Version: backupVersion, Running: map[string]backupLease{}, Garbage: map[string]time.Time{}}
}

// readIndex also returns the condition for replacing the index.
func (b backupStore) readIndex(ctx context.Context) (backupIndex, objstore.Condition, error) {
	index := newBackupIndex()
	etag, err := b.readSealed(ctx, indexKey, &index)
	if errors.Is(err, objstore.ErrNotFound) {
		return index, objstore.IfAbsent(), nil
	}
	if index.Version != backupVersion && index.Version != homeVersion {
		err = fmt.Errorf("%s has format version %d; use a newer release of btrlog", b.prefix+indexKey, index.Version)
	}
	return index, objstore.IfMatch(etag), err
}

// update changes the index atomically. After a lost reply, the function change may be called again
// on an index that it has already changed.
func (b backupStore) update(ctx context.Context, change func(*backupIndex) error) error {
	return b.retry(ctx, func(ctx context.Context) error {
		index, unchanged, err := b.readIndex(ctx)
		if err != nil {
			return err
		}
		if err := change(&index); err != nil {
			return err
		}
		index.Version, index.Nonce = index.version(), rand.Text()
		body, err := seal(index)
		if err == nil {
			_, err = objstore.Write(ctx, b.store, b.prefix+indexKey, body, nil, unchanged)
		}
		return err
	})
}

// put stores an object of a backup. If the log is encrypted, so is the object.
func (b backupStore) put(ctx context.Context, key string, body []byte) (err error) {
	if !isPlain(key) {
		if body, err = b.log.EncryptObject(key, body); err != nil {
			return err
		}
	}
	return b.retry(ctx, func(ctx context.Context) error {
		_, err := objstore.Write(ctx, b.store, b.prefix+key, body, nil, objstore.Always())
		return err
	})
}

func (b backupStore) putSealed(ctx context.Context, key string, value any) error {
	body, err := seal(value)
	if err != nil {
		return err
	}
	return b.put(ctx, key, body)
}

// deleteObjects deletes everything in a directory that the index lists as garbage.
func (b backupStore) deleteObjects(ctx context.Context, dir string) error {
	return b.eachObject(ctx, dir, func(object objstore.Info) error { return b.remove(ctx, object.Key) })
}

// remove takes a key with its prefix.
func (b backupStore) remove(ctx context.Context, key string) error {
	return b.retry(ctx, func(ctx context.Context) error { return b.store.Delete(ctx, key) })
}

func (b backupStore) eachObject(ctx context.Context, dir string, visit func(objstore.Info) error) error {
	page := objstore.Page{More: true}
	for after := ""; page.More; {
		err := b.retry(ctx, func(ctx context.Context) (err error) {
			page, err = b.store.List(ctx, b.prefix+dir+"/", after, 0)
			return err
		})
		for i := 0; err == nil && i < len(page.Objects); i++ {
			after, err = page.Objects[i].Key, visit(page.Objects[i])
		}
		if err != nil {
			return err
		}
	}
	return nil
}

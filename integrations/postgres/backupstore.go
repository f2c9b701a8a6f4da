package postgres

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/objstore"
)

// One object, the index, says which backups exist (docs/format/POSTGRESQL.md). It changes only by
// conditional writes. It would be simpler to store one object per backup and list them. But a
// listing may lag, and retention would then miss a backup and trim the WAL that the backup needs.
const (
	backupVersion = 1
	indexKey      = "backups.json"
	contentsKey   = "/contents.json"

	partBytes     = 16 << 20
	partsInFlight = 4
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
}

func (x *backupIndex) has(id string) bool {
	return slices.ContainsFunc(x.Backups, func(b Backup) bool { return b.ID == id })
}

// backupContents lists what a backup consists of.
type backupContents struct {
	Backup   Backup            `json:"backup"` // a copy, in case the index is lost
	Settings map[string]string `json:"settings"`
	Streams  []backupStream    `json:"streams"`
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

func partKey(id, stream string, index int) string {
	return fmt.Sprintf("%s/%s.%08d", id, stream, index)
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
}

func (s *Snapshot) backupStore(patience time.Duration) backupStore {
	store, root := s.client.ObjectStore()
	return backupStore{store, fmt.Sprintf("%spg/%v/", root, s.info.ID), cmp.Or(patience, DefaultPatience), s.reader}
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
		if !objstore.Retryable(err) && !errors.Is(err, objstore.ErrUnknown) &&
			!errors.Is(err, objstore.ErrPrecondition) {
			return err
		}
		if giveUp.IsZero() {
			giveUp = time.Now().Add(b.patience)
		}
		if time.Now().After(giveUp) || !sleep(ctx, pause) {
			return fmt.Errorf("the object store is %w: %w", btrlog.ErrUnavailable, err)
		}
	}
}

func (b backupStore) damaged(key string) error {
	return fmt.Errorf("%w: %s in %v has the wrong checksum", objstore.ErrDamaged, b.prefix+key, b.store)
}

func (b backupStore) readSealed(ctx context.Context, key string, value any) (etag string, err error) {
	body, info, err := objstore.ReadAll(ctx, b.store, b.prefix+key, objstore.MaxBodyBytes)
	if err == nil && key != indexKey { // the index holds no data, and must not depend on old keys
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
	if index.Version != backupVersion {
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
		index.Nonce = rand.Text()
		body, err := seal(index)
		if err == nil {
			_, err = b.store.Put(ctx, b.prefix+indexKey, body, nil, unchanged)
		}
		return err
	})
}

// put stores an object of a backup. If the log is encrypted, so is the object.
func (b backupStore) put(ctx context.Context, key string, body []byte) error {
	body, err := b.log.EncryptObject(key, body)
	if err != nil {
		return err
	}
	return b.retry(ctx, func(ctx context.Context) error {
		_, err := b.store.Put(ctx, b.prefix+key, body, nil, objstore.Always())
		return err
	})
}

// deleteObjects deletes everything of a backup that the index lists as garbage.
func (b backupStore) deleteObjects(ctx context.Context, id string) error {
	page := objstore.Page{More: true}
	for after := ""; page.More; {
		err := b.retry(ctx, func(ctx context.Context) (err error) {
			page, err = b.store.List(ctx, b.prefix+id+"/", after, 0)
			return err
		})
		for i := 0; err == nil && i < len(page.Objects); i++ {
			after = page.Objects[i].Key
			err = b.retry(ctx, func(ctx context.Context) error { return b.store.Delete(ctx, after) })
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// download writes a stream to w. It verifies each part before it writes any of it.
func (b backupStore) download(ctx context.Context, id string, stream backupStream, w io.Writer) error {
	var wg sync.WaitGroup
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	slots, turn := make(chan struct{}, partsInFlight), make(chan struct{})
	close(turn)
	for i := 0; i < len(stream.Parts) && ctx.Err() == nil; i++ {
		slots <- struct{}{}
		mine, next := turn, make(chan struct{})
		turn = next
		wg.Go(func() {
			part, err := b.readPart(ctx, partKey(id, stream.Name, i), stream.Parts[i])
			if <-mine; err == nil && ctx.Err() == nil {
				_, err = w.Write(part)
			}
			if err != nil {
				fail(err)
			}
			close(next)
			<-slots
		})
	}
	wg.Wait()
	return context.Cause(ctx)
}

func (b backupStore) readPart(ctx context.Context, key, sum string) (part []byte, err error) {
	err = b.retry(ctx, func(ctx context.Context) (err error) {
		part, _, err = objstore.ReadAll(ctx, b.store, b.prefix+key, partBytes+btrlog.EncryptionOverhead)
		return err
	})
	if err == nil {
		part, err = b.log.DecryptObject(key, part)
	}
	if err == nil && checksum(part) != sum {
		err = b.damaged(key)
	}
	return part, err
}

// uploader cuts streams into parts and stores them in the background.
type uploader struct {
	store   backupStore
	id      string
	fail    context.CancelCauseFunc
	streams []backupStream
	part    []byte      // is being filled
	free    chan []byte // bounds the memory
	uploads sync.WaitGroup
}

func newUploader(store backupStore, id string, fail context.CancelCauseFunc) *uploader {
	u := &uploader{store: store, id: id, fail: fail, free: make(chan []byte, partsInFlight)}
	for range partsInFlight {
		u.free <- nil
	}
	return u
}

func (u *uploader) begin(ctx context.Context, stream backupStream) {
	u.flush(ctx)
	u.streams = append(u.streams, stream)
}

func (u *uploader) write(ctx context.Context, data []byte) {
	for len(data) > 0 {
		if u.part == nil {
			u.part = slices.Grow(<-u.free, partBytes)
		}
		n := min(len(data), partBytes-len(u.part))
		if u.part, data = append(u.part, data[:n]...), data[n:]; len(u.part) == partBytes {
			u.flush(ctx)
		}
	}
}

func (u *uploader) flush(ctx context.Context) {
	if u.part == nil {
		return
	}
	part, stream := u.part, &u.streams[len(u.streams)-1]
	key := partKey(u.id, stream.Name, len(stream.Parts))
	u.part, stream.Parts = nil, append(stream.Parts, checksum(part))
	u.uploads.Go(func() {
		if err := u.store.put(ctx, key, part); err != nil {
			u.fail(err)
		}
		u.free <- part[:0]
	})
}

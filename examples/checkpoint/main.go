// Checkpoint is a tiny database that counts words. It shows the whole loop of a program that keeps
// its write-ahead log in BtrLog: open, replay from a checkpoint, append, checkpoint and trim.
//
//	btrlog dev                                  # in another terminal
//	go run ./examples/checkpoint tea cake tea   # run it again, and the counts go on
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"log"
	"os"
	"path/filepath"

	"github.com/btrlog/btrlog"
)

const logName = "words"

// state is the database. Its JSON form is a checkpoint.
type state struct {
	Applied btrlog.LSN // the last record that Counts includes
	Counts  map[string]int
}

func (s *state) apply(lsn btrlog.LSN, word []byte) {
	s.Counts[string(word)]++
	s.Applied = lsn
}

func main() {
	node := flag.String("node", "127.0.0.1:4460", "the address of a log node")
	path := flag.String("checkpoint", "words.json", "the checkpoint; in production it must outlive this host")
	flag.Parse()
	if err := run(context.Background(), *node, *path, flag.Args()); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, node, path string, words []string) (err error) {
	client, err := btrlog.Connect(ctx, btrlog.Config{Nodes: []string{node}})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, client.Close()) }()
	_, err = client.Create(ctx, logName, btrlog.LogOptions{})
	if err != nil && !errors.Is(err, btrlog.ErrExists) {
		return err
	}
	return count(ctx, client, path, words)
}

// count is the code that docs/CONCEPTS.md shows, with the same numbers as its list of duties.
func count(ctx context.Context, client *btrlog.Client, path string, words []string) error {
	// 1. Open the log. This fences the previous writer.
	w, err := client.OpenWriter(ctx, logName, btrlog.WriterOptions{})
	if err != nil {
		return err
	}

	// 2. Load the checkpoint, and replay the records that came after it.
	db, err := loadCheckpoint(path)
	if err != nil {
		return err
	}
	if db.Applied > w.Info().Recovered {
		return fmt.Errorf("%s is ahead of the log, so it belongs to another one", path)
	}
	r, err := client.OpenReader(ctx, logName)
	if err != nil {
		return err
	}
	for rec, err := range r.Scan(ctx, db.Applied+1, w.Info().Recovered) {
		if err != nil {
			return err
		}
		db.apply(rec.LSN, rec.Data)
	}

	// 3. Append each change, and confirm it only after Sync.
	for _, word := range words {
		lsn, err := w.Append(ctx, []byte(word))
		if err != nil {
			return err
		}
		if err := w.Sync(ctx, lsn); err != nil {
			return err // the outcome is unknown; the next replay shows it
		}
		db.apply(lsn, []byte(word))
		fmt.Println(word, db.Counts[word])
	}

	// 4. Save the state together with its LSN.
	if err := saveCheckpoint(path, db); err != nil {
		return err
	}

	// 5. Only now remove the records that the checkpoint replaces.
	if err := w.Trim(ctx, db.Applied+1); err != nil {
		return err
	}

	// 6. Close the writer, so that the next open has nothing to repair.
	return w.Close(ctx)
}

// loadCheckpoint returns an empty database if there is no checkpoint yet. If one was lost instead,
// the replay fails with btrlog.ErrTrimmed.
func loadCheckpoint(path string) (*state, error) {
	db := &state{Counts: map[string]int{}}
	data, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return db, nil
	}
	if err != nil {
		return nil, err
	}
	if err := json.Unmarshal(data, db); err != nil {
		return nil, fmt.Errorf("read the checkpoint %s: %w", path, err)
	}
	return db, nil
}

// saveCheckpoint replaces the checkpoint atomically. It returns only when the new one is durable,
// because the trim that follows removes the only other copy of the changes.
func saveCheckpoint(path string, db *state) error {
	data, err := json.Marshal(db)
	if err != nil {
		return err
	}
	next := path + ".new"
	if err := os.WriteFile(next, data, 0o600); err != nil {
		return err
	}
	if err := syncPath(next); err != nil {
		return err
	}
	if err := os.Rename(next, path); err != nil {
		return err
	}
	return syncPath(filepath.Dir(path))
}

func syncPath(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}

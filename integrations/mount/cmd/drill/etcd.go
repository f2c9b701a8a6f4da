//go:build linux

package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"

	"github.com/btrlog/btrlog/internal/testkit/recipe"
	"github.com/btrlog/btrlog/lab/rig/ledger"
)

// etcd is a single member with its WAL on the mount. Its backup is a copy of the directory
// member/snap, in which a consistent snapshot replaces the database file.
type etcd struct{ *site }

// page backs the .snap file up first, because etcd refuses a database that is older than its
// newest .snap file. It takes only the newest one, because etcd may delete the others at any time.
func (d etcd) page() page {
	text, err := recipe.Find(guide, "etcd --data-dir")
	return page{d.site, text, err, `etcdctl() { command etcdctl --command-timeout=2m "$@"; }
		etcd() { exec etcd "$@" --snapshot-count=500 --unsafe-no-fsync=` + d.mode.pick("false", "true") + "; }"}
}

func (d etcd) create(ctx context.Context) error {
	return d.page().serve(ctx, "run", func() error {
		_, err := d.Run(ctx, "etcdctl", "endpoint", "health")
		return err
	})
}

// etcdSession writes through etcd's JSON gateway.
type etcdSession struct{ client *http.Client }

func (etcd) connect(ctx context.Context) (ledger.Session, error) {
	s := etcdSession{&http.Client{Transport: &http.Transport{}}}
	return ledger.Session{Put: s.put, Close: s.client.CloseIdleConnections}, nil
}

func (s etcdSession) put(ctx context.Context, id int64, value string) error {
	body, err := json.Marshal(map[string][]byte{"key": fmt.Append(nil, id), "value": []byte(value)})
	if err != nil {
		return err
	}
	request, err := http.NewRequestWithContext(ctx, "POST", "http://127.0.0.1:2379/v3/kv/put", bytes.NewReader(body))
	if err != nil {
		return err
	}
	response, err := s.client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if body, err = io.ReadAll(response.Body); response.StatusCode != http.StatusOK {
		return fmt.Errorf("etcd replied %s: %s", response.Status, body)
	}
	return err
}

func (d etcd) save(ctx context.Context) error { return d.page().run(ctx, "back up") }

// deleteLogs does nothing, because etcd has no such command.
func (etcd) deleteLogs(context.Context) error { return nil }

func (d etcd) restore(ctx context.Context) error {
	if err := d.page().run(ctx, "restore"); err != nil {
		return err
	}
	return d.create(ctx)
}

func (d etcd) rows(ctx context.Context) (string, error) {
	return d.Run(ctx, "etcdctl", "--command-timeout=2m", "get", "--from-key", "")
}

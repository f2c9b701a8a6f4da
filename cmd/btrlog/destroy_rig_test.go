package main

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/cli"
	rig "github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/own"
)

// The tests of the commands that destroy run them in this process, so that they can kill one at any
// of its requests to the store.

var (
	wires     sync.Map // by the host of their URL
	wireCount atomic.Int64
)

func init() {
	cli.OtherBackends["wire"] = true
	objstore.Register("wire", func(_ context.Context, u *url.URL) (objstore.Store, error) {
		wire, _ := wires.Load(u.Host)
		return wire.(*rig.Tripwire), nil
	})
}

// site is a cluster, on which commands run.
type site struct {
	*rig.Cluster
	client *btrlog.Client
}

func newSite(t *testing.T) *site {
	c := rig.New(t, rig.Three...)
	return &site{Cluster: c, client: c.Client()}
}

// wire returns a new way to the site's store, and its URL.
func (s *site) wire() (*rig.Tripwire, string) {
	wire := &rig.Tripwire{Store: s.Store}
	host := fmt.Sprint("wire", wireCount.Add(1))
	wires.Store(host, wire)
	s.T.Cleanup(func() { wires.Delete(host) })
	return wire, "wire://" + host
}

func (s *site) url() string {
	_, url := s.wire()
	return url
}

func execute(ctx context.Context, store, line string) (code int, output string) {
	var out, errs strings.Builder
	args := append(strings.Fields(line), "--store", store)
	if !strings.Contains(line, "--timeout") {
		args = append(args, "--timeout", "1m")
	}
	code = run(ctx, args, strings.NewReader(""), &out, &errs)
	return code, out.String() + errs.String()
}

// wantCode runs a command, which must end with the code and say all the parts.
func (s *site) wantCode(want int, line string, parts ...string) string {
	s.T.Helper()
	code, output := execute(rig.Patient(s.T), s.url(), line)
	if code != want {
		s.T.Fatalf("btrlog %s ends with %d, want %d: %s", line, code, want, output)
	}
	for _, part := range parts {
		if !strings.Contains(output, part) {
			s.T.Fatalf("btrlog %s does not say %q: %s", line, part, output)
		}
	}
	return output
}

func (s *site) do(line string, parts ...string) string {
	s.T.Helper()
	return s.wantCode(0, line, parts...)
}

// kill runs a command, and reports whether it has come to the moment at which it is killed.
func (s *site) kill(moment int, line string) bool {
	s.T.Helper()
	ctx, cancel := context.WithCancel(rig.Patient(s.T))
	defer cancel()
	wire, url := s.wire()
	wire.Arm(moment, func() {
		wire.Cut()
		cancel()
	})
	code, output := execute(ctx, url, line)
	killed := wire.Disarm()
	if !killed && code != 0 {
		s.T.Fatalf("btrlog %s ends with %d: %s", line, code, output)
	}
	return killed
}

// logRecords is the length of the logs that fill makes.
const logRecords = 6

// filled is a log with records, and with objects in the given folders.
type filled struct {
	*btrlog.Writer
	name    string
	id      btrlog.LogID
	objects int
}

func (s *site) fill(name string, folders ...string) *filled {
	s.T.Helper()
	log := &filled{name: name, id: s.Create(s.client, name, btrlog.LogOptions{}).ID, Writer: s.Writer(s.client, name)}
	rig.Fill(s.T, log.Writer, logRecords)
	for _, folder := range folders {
		objects := own.PlainObjects(s.client, log.id, folder)
		rig.Must(s.T, objects.Put(s.T.Context(), "part", []byte("tea")))
		rig.Must(s.T, objects.Put(s.T.Context(), "index.json", []byte(`{"version": 1}`)))
		log.objects += 2
	}
	return log
}

// keysOf returns the keys of the objects that a log has, in the archive or beside it.
func (s *site) keysOf(id btrlog.LogID) (archived, beside []string) {
	for object, err := range objstore.All(s.T.Context(), s.Store, "") {
		rig.Must(s.T, err)
		switch {
		case !strings.Contains(object.Key, "/"+id.String()+"/"):
		case strings.HasPrefix(object.Key, "arch/"):
			archived = append(archived, object.Key)
		default:
			beside = append(beside, object.Key)
		}
	}
	return archived, beside
}

// info returns the zero LogInfo for a log that is deleted or was never created.
func (s *site) info(name string) btrlog.LogInfo {
	s.T.Helper()
	info, err := s.client.Info(s.T.Context(), name)
	if !errors.Is(err, btrlog.ErrNotFound) {
		rig.Must(s.T, err)
	}
	return info
}

// wantWhole checks the records from one LSN to another, and the objects.
func (s *site) wantWhole(name string, from, to btrlog.LSN, objects int) {
	s.T.Helper()
	reader := s.Reader(s.client, name)
	rig.Check(s.T, reader, from, to)
	if _, beside := s.keysOf(reader.ID()); len(beside) != objects {
		s.T.Fatalf("log %s has the objects %v, want %d", name, beside, objects)
	}
}

// metadata returns the versions of all objects but those that the nodes write.
func (s *site) metadata() map[string]string {
	versions := map[string]string{}
	for _, prefix := range []string{"logs/", "ids/", "deleted/", "objects/", "pg/", "mount/"} {
		for object, err := range objstore.All(s.T.Context(), s.Store, prefix) {
			rig.Must(s.T, err)
			versions[object.Key] = object.ETag
		}
	}
	return versions
}

package main

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"fmt"
	"io/fs"
	"os"
	"strings"

	"github.com/btrlog/btrlog/internal/base/release"
)

const (
	// nonRoot is the user and the group in the image. It equals the chart's runAsUser.
	nonRoot = 65532
	// dataDir is the only directory in the image that belongs to nonRoot.
	dataDir = "var/lib/btrlog/"
)

// entry is a member of a tar archive. The name of a directory ends in a slash.
type entry struct {
	name    string
	mode    int64
	content []byte
}

// tar returns an archive whose entries have the time of the commit.
func (b *build) tar(entries []entry) []byte {
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	for _, e := range entries {
		h := &tar.Header{Name: e.name, Mode: e.mode, Size: int64(len(e.content)), ModTime: b.time}
		if e.name == dataDir {
			h.Uid, h.Gid = nonRoot, nonRoot
		}
		must(0, w.WriteHeader(h))
		must(w.Write(e.content))
	}
	must(0, w.Close())
	return archive.Bytes()
}

func gzipped(content []byte) []byte {
	var packed bytes.Buffer
	w := must(gzip.NewWriterLevel(&packed, gzip.BestSpeed))
	must(w.Write(content))
	must(0, w.Close())
	return packed.Bytes()
}

// must is for encoding into memory, which only a bug can make fail.
func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// addChart packs the Helm chart. "helm package" would stamp its files with the current time.
func (b *build) addChart() error {
	var entries []entry
	charts := os.DirFS("deploy/helm")
	err := fs.WalkDir(charts, "btrlog", func(name string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		content, err := fs.ReadFile(charts, name)
		versions := fmt.Sprintf("\nversion: %s\nappVersion: %[1]s\n", release.Version)
		if err == nil && name == "btrlog/Chart.yaml" && !strings.Contains(string(content), versions) {
			return fmt.Errorf("set version and appVersion in deploy/helm/%s to %s", name, release.Version)
		}
		entries = append(entries, entry{name, 0o644, content})
		return err
	})
	b.files["btrlog-"+release.Version+".tgz"] = gzipped(b.tar(entries))
	return err
}

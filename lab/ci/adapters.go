package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"
	"time"
)

// adapterTables matches the files in which the adapters declare their stages.
const adapterTables = "integrations/*/ci/stages.json"

// adapterTable is one such file.
type adapterTable struct {
	Stages []adapterStage
	// Race has the short form of each of the adapter's modules.
	Race map[string]shortForm
}

// adapterStage has the fields of [stage].
type adapterStage struct {
	Name, Group, Lane   string
	About               string // for the reader
	Minutes             int
	Needs               []need
	Code, Builds, Paths string
	Steps               []string
}

var laneNames = map[string]lane{"alone": alone, "paired": paired, "background": background}

// readAdapters adds the adapters' tables to the tree.
func (t *tree) readAdapters() error {
	files, err := fs.Glob(t.files, adapterTables)
	if err != nil {
		return err
	}
	t.shortForms = maps.Clone(shortForms)
	for _, file := range files {
		if err := t.readAdapter(file); err != nil {
			return fmt.Errorf("%s: %w", file, err)
		}
	}
	return nil
}

func (t *tree) readAdapter(file string) error {
	text, err := fs.ReadFile(t.files, file)
	if err != nil {
		return err
	}
	var table adapterTable
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(&table); err != nil {
		return err
	}

	maps.Copy(t.shortForms, table.Race)
	for _, s := range table.Stages {
		l, known := laneNames[s.Lane]
		if !known {
			return fmt.Errorf("stage %s needs one of the lanes %v", s.Name, slices.Sorted(maps.Keys(laneNames)))
		}
		t.ofAdapters = append(t.ofAdapters, stage{
			name: s.Name, group: s.Group, lane: l, limit: time.Duration(s.Minutes) * time.Minute,
			needs: s.Needs, code: s.Code, builds: s.Builds, paths: s.Paths, command: steps(s.Steps...),
		})
	}
	return nil
}

// namedNeeds are the needs that a table may name.
var namedNeeds = map[string]need{
	"root": root, "sudo": sudo, "fuse": fuse, "namespaces": namespaces, "node": node, "micromamba": micromamba,
	"ip": ip, "maven": maven, "fusermount": fusermount, "etcd": etcd, "postgres": postgres, "python": python,
}

// UnmarshalText takes one of namedNeeds, or a program and its Debian package, as in
// "javac from default-jdk-headless".
func (n *need) UnmarshalText(text []byte) error {
	if name, debian, isProgram := strings.Cut(string(text), " from "); isProgram {
		*n = program(name, debian)
		return nil
	}
	found, known := namedNeeds[string(text)]
	if !known {
		return fmt.Errorf(`the need %q is neither "PROGRAM from PACKAGE" nor one of %v`,
			text, slices.Sorted(maps.Keys(namedNeeds)))
	}
	*n = found
	return nil
}

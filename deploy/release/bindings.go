package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// addBindings adds the packages of libbtrlog. They also depend on the versions of their compilers.
func (b *build) addBindings(kinds string, arches []string) (err error) {
	if kinds == "" {
		return nil
	}
	fmt.Println("packaging libbtrlog for", kinds)
	out, err := os.MkdirTemp("", "btrlog-bindings")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(out)) }()
	words := strings.NewReplacer(",", " ", "amd64", "x86_64", "arm64", "aarch64").Replace
	cmd := exec.Command("make", "-C", "bindings", "packages", "OUT="+out, "ONLY="+words(kinds),
		"ARCHES="+words(strings.Join(arches, ",")), "CFLAGS=-O2", "LDFLAGS=")
	cmd.Env = goCommand(arches[0]).Env
	if _, err := output(cmd); err != nil {
		return fmt.Errorf("%w\ndocs/CONTRIBUTING.md lists the tools; -bindings= leaves these packages out", err)
	}
	paths, err := filepath.Glob(out + "/packages/*")
	for i := 0; i < len(paths) && err == nil; i++ {
		b.files[filepath.Base(paths[i])], err = os.ReadFile(paths[i])
	}
	return err
}

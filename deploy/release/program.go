package main

import (
	"bytes"
	"debug/buildinfo"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime/debug"
	"slices"
	"strings"
)

const ownModule = "github.com/btrlog/btrlog"

// program is the btrlog command for one architecture.
type program struct {
	arch    string
	binary  []byte
	info    *debug.BuildInfo
	licence []byte
	notices []byte // the licences of the code that others wrote
}

// goCommand returns a go command for cmd/btrlog. It overrides the settings by which one developer's
// binary would differ from another's.
func goCommand(arch string, args ...string) *exec.Cmd {
	cmd := exec.Command("go", args...)
	cmd.Dir = "cmd/btrlog"
	cmd.Env = append(os.Environ(), "GOOS=linux", "GOARCH="+arch, "CGO_ENABLED=0", "GOFLAGS=-mod=readonly",
		"GOWORK=auto", "GOAMD64=v1", "GOARM64=v8.0", "GOEXPERIMENT=", "GOFIPS140=off")
	return cmd
}

func (b *build) compile(arch string) (*program, error) {
	dir, err := os.MkdirTemp("", "btrlog-release")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	path := filepath.Join(dir, "btrlog")
	// Stack traces and profiles need neither the symbol table nor the debugger's data.
	_, err = output(goCommand(arch, "build", "-trimpath", "-ldflags=-s -w", "-tags="+b.tags, "-o", path, "."))
	if err != nil {
		return nil, err
	}
	p := &program{arch: arch}
	if p.binary, err = os.ReadFile(path); err != nil {
		return nil, err
	}
	if p.info, err = buildinfo.Read(bytes.NewReader(p.binary)); err != nil {
		return nil, err
	}
	if p.licence, err = os.ReadFile("LICENSE"); err != nil {
		return nil, err
	}
	return p, p.collectNotices()
}

// dependencies returns the linked modules that others wrote.
func (p *program) dependencies() []*debug.Module {
	return slices.DeleteFunc(slices.Clone(p.info.Deps), func(m *debug.Module) bool {
		return m.Path == ownModule || strings.HasPrefix(m.Path, ownModule+"/")
	})
}

var noticeName = regexp.MustCompile(`(?i)^(licen[cs]e|copying|notice)(\.txt|\.md)?$`)

// collectNotices gathers the licences of the dependencies, which must accompany a binary.
func (p *program) collectNotices() error {
	args := []string{"list", "-m", "-f", "{{.Path}} {{.Dir}}"}
	for _, m := range p.dependencies() {
		args = append(args, m.Path)
	}
	list, err := output(goCommand(p.arch, args...))
	if err != nil {
		return err
	}
	p.notices = []byte("btrlog contains Go's standard library (https://go.dev/LICENSE) and the modules below.\n")
	for line := range strings.SplitSeq(list, "\n") {
		module, dir, _ := strings.Cut(line, " ")
		entries, err := os.ReadDir(dir)
		if err != nil {
			return fmt.Errorf("the source of %s: %w", module, err)
		}
		entries = slices.DeleteFunc(entries, func(e os.DirEntry) bool { return !noticeName.MatchString(e.Name()) })
		if len(entries) == 0 {
			return fmt.Errorf("module %s has no licence file in %s", module, dir)
		}
		for _, e := range entries {
			text, err := os.ReadFile(filepath.Join(dir, e.Name()))
			if err != nil {
				return err
			}
			p.notices = fmt.Appendf(p.notices, "\n== %s: %s\n\n%s", module, e.Name(), text)
		}
	}
	return nil
}

package main

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/goreleaser/nfpm/v2"
	_ "github.com/goreleaser/nfpm/v2/deb" // registers the format
	_ "github.com/goreleaser/nfpm/v2/rpm" // registers the format

	"github.com/btrlog/btrlog/internal/base/release"
)

// packageVersion returns the version in the form that dpkg and rpm sort correctly: a tilde puts a
// prerelease before its release, and the commit's time orders the builds between releases.
func (b *build) packageVersion() string {
	version := strings.Replace(release.Version, "-", "~", 1)
	if strings.HasSuffix(version, "~dev") {
		version += b.time.Format(".20060102150405")
	}
	return version
}

// addPackages builds the .deb and the .rpm.
func (b *build) addPackages(p *program) error {
	stage, err := os.MkdirTemp("", "btrlog-release")
	if err != nil {
		return err
	}
	defer os.RemoveAll(stage)
	manual, err := os.ReadFile("docs/btrlog.1")
	for name, content := range map[string][]byte{
		"btrlog": p.binary, "btrlog.1.gz": gzipped(manual), "notices": p.notices,
	} {
		err = errors.Join(err, os.WriteFile(filepath.Join(stage, name), content, 0o600))
	}
	if err != nil {
		return err
	}
	variables := map[string]string{"ARCH": p.arch, "VERSION": b.packageVersion(), "STAGE": stage}
	lookup := func(name string) string { return variables[name] }
	config, err := nfpm.ParseFileWithEnvMapping("deploy/package/nfpm.yaml", lookup)
	if err != nil {
		return err
	}
	for _, format := range []string{"deb", "rpm"} {
		if err := b.addPackage(&config, format); err != nil {
			return fmt.Errorf("the .%s: %w", format, err)
		}
	}
	return nil
}

func (b *build) addPackage(config *nfpm.Config, format string) error {
	info, err := config.Get(format)
	if err != nil {
		return err
	}
	packager, err := nfpm.Get(format)
	if err != nil {
		return err
	}
	info.MTime = b.time
	var content bytes.Buffer
	name := packager.ConventionalFileName(nfpm.WithDefaults(info))
	err = packager.Package(info, &content)
	b.files[name] = content.Bytes()
	return err
}

package build

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// Release is a line of .ci/releases.
type Release struct{ Version, Commit string }

// Releases returns at least one release, oldest first.
func Releases() (releases []Release, err error) {
	root, err := Root()
	if err != nil {
		return nil, err
	}
	list, err := os.ReadFile(filepath.Join(root, ".ci/releases"))
	if err != nil {
		return nil, err
	}
	for line := range strings.Lines(string(list)) {
		if words := strings.Fields(line); len(words) > 0 && !strings.HasPrefix(line, "#") {
			releases = append(releases, Release{words[0], words[len(words)-1]})
		}
	}
	if len(releases) == 0 {
		return nil, errors.New(".ci/releases lists no release")
	}
	return releases, nil
}

// Build returns the release's source tree and its command. Both are kept for later runs.
func (r Release) Build() (source, program string, err error) {
	root, err := Root()
	if err != nil {
		return "", "", err
	}
	cmd := exec.Command(filepath.Join(root, ".ci/build-release"), r.Commit)
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	if err != nil {
		return "", "", fmt.Errorf("build release %s: %w", r.Commit, err)
	}
	dir := strings.TrimSpace(string(out))
	return filepath.Join(dir, "src"), filepath.Join(dir, "btrlog"), nil
}

// ReleaseProgram returns the command of the release with the given version.
func ReleaseProgram(version string) (string, error) {
	releases, err := Releases()
	if err != nil {
		return "", err
	}
	for _, r := range slices.Backward(releases) {
		if r.Version == version {
			_, program, err := r.Build()
			return program, err
		}
	}
	return "", fmt.Errorf(".ci/releases lists no release %s", version)
}

// LastRelease returns the command of the newest release.
func LastRelease() (string, error) {
	releases, err := Releases()
	if err != nil {
		return "", err
	}
	return ReleaseProgram(releases[len(releases)-1].Version)
}

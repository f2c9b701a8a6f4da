package release

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

// The version, the changes and the list of releases belong together: the newest changes are those
// of this version, and it is released only once.
func TestVersionIsWrittenDown(t *testing.T) {
	read := func(path string) string {
		body, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		return string(body)
	}
	if !strings.Contains(read("release.go"), "\nconst Version = \""+Version+"\"\n") {
		t.Error("the scripts that tag and package a release do not find the version in release.go")
	}
	number, unreleased := strings.CutSuffix(Version, "-dev")
	changes := regexp.MustCompile(`(?m)^## ([0-9.]+)( \(.*\))?$`).
		FindAllStringSubmatch(read("../../../CHANGELOG.md"), -1)
	if len(changes) == 0 || changes[0][1] != number {
		t.Fatalf("the newest changes in CHANGELOG.md are of %v, this is %s", changes, Version)
	}
	if open := changes[0][2] == " (not released yet)"; open != unreleased {
		t.Errorf("CHANGELOG.md says %q of version %s", changes[0][0], Version)
	}
	releases := regexp.MustCompile(`(?m)^([0-9.]+) [0-9a-f]{40}$`).
		FindAllStringSubmatch(read("../../../.ci/releases"), -1)
	if last := releases[len(releases)-1][1]; last != Previous {
		t.Errorf("Previous is %s, and the last release %s", Previous, last)
	}
	if len(changes) != 2 || changes[1][1] != Previous {
		t.Errorf("CHANGELOG.md has %q, want %s and %s; move older steps to docs/UPGRADING.md",
			changes, number, Previous)
	}
}

func TestCheck(t *testing.T) {
	for l := Level1; l <= Newest; l++ {
		if err := Check(l); err != nil {
			t.Errorf("level %d: %v", l, err)
		}
	}
	if err := Check(Newest + 1); err == nil || !strings.Contains(err.Error(), "upgrade this program") {
		t.Errorf("the next level: %v", err)
	}
}

func TestIsTooOld(t *testing.T) {
	for version, want := range map[string]bool{
		"": true, "0.2.0": true, "0.5.0-dev": true, "0.6.9": true,
		"0.7.0-dev": false, "0.7.0": false, "0.10.0": false, "1.0.0-rc.1": false, Version: false,
	} {
		if IsTooOld(version) != want {
			t.Errorf("IsTooOld(%q) is %v", version, !want)
		}
	}
}

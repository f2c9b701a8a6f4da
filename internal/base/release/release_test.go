package release

import (
	"os"
	"regexp"
	"slices"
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
	releases = slices.CompactFunc(releases, func(a, b []string) bool { return a[1] == b[1] }) // builds of one release
	if len(releases) != len(changes)-1 {
		t.Fatalf(".ci/releases has %d releases, CHANGELOG.md %d before %s", len(releases), len(changes)-1, Version)
	}
	for i, r := range releases {
		if c := changes[len(changes)-1-i]; c[1] != r[1] {
			t.Errorf("release %s in .ci/releases is %s in CHANGELOG.md", r[1], c[1])
		}
	}
}

func TestCheck(t *testing.T) {
	for l := Oldest; l <= Newest; l++ {
		if err := Check(l); err != nil {
			t.Errorf("level %d: %v", l, err)
		}
	}
	for l, want := range map[Level]string{Newest + 1: "upgrade this program", Oldest - 1: "btrlog cluster finalize"} {
		if err := Check(l); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("level %d: %v, want %q", l, err, want)
		}
	}
}

package overlay

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func sample(t *testing.T) (file string) {
	t.Helper()
	file = filepath.Join(t.TempDir(), "a.go")
	if err := os.WriteFile(file, []byte("// package b\npackage a\n\nvar x, y, z = 1, 2, 2\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

func TestChangesOfAFileAddUpAndKeepItsLines(t *testing.T) {
	file, o := sample(t), Overlay{}
	for _, change := range [][2]string{{"1", "math.E"}, {"2, 2", "2, math.Pi"}} {
		if err := o.Replace(file, change[0], change[1]); err != nil {
			t.Fatal(err)
		}
		if err := o.Import(file, "math"); err != nil {
			t.Fatal(err)
		}
	}
	if want := "// package b\npackage a; import \"math\"\n\nvar x, y, z = math.E, 2, math.Pi\n"; o[file] != want {
		t.Errorf("the file has become:\n%s", o[file])
	}
}

func TestATextMustOccurExactlyOnce(t *testing.T) {
	for old, want := range map[string]string{"2": `"2" 2 times`, "3": `"3" 0 times`} {
		if err := (Overlay{}).Replace(sample(t), old, "4"); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("replacing %s gives %v, want an error with %s", old, err, want)
		}
	}
}

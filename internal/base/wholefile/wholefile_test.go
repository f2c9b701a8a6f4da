package wholefile

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestAFileIsReplacedWholeOrNotAtAll(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "file")
	for _, step := range []struct {
		text    string
		failure error
		want    string
	}{
		{text: "first", want: "first"},
		{text: "sec", failure: errors.New("the disk is full"), want: "first"},
		{text: "third", want: "third"},
	} {
		err := Write(path, func(draft *os.File) error {
			_, err := draft.WriteString(step.text)
			return errors.Join(err, step.failure)
		})
		if !errors.Is(err, step.failure) {
			t.Fatalf("writing %q: %v", step.text, err)
		}

		if got, err := os.ReadFile(path); string(got) != step.want {
			t.Errorf("after %q, the file has %q: %v", step.text, got, err)
		}
		if entries, err := os.ReadDir(dir); len(entries) != 1 {
			t.Errorf("after %q, the directory has %v: %v", step.text, entries, err)
		}
	}
}

package planted

import (
	"go/parser"
	"go/token"
	"slices"
	"testing"
)

func TestTheFaultsFitTheCode(t *testing.T) {
	changes, err := overlayOf(slices.Concat(InTheLog, InThePrograms))
	if err != nil {
		t.Fatal(err)
	}
	for name, source := range changes {
		if _, err := parser.ParseFile(token.NewFileSet(), name, source, parser.SkipObjectResolution); err != nil {
			t.Error(err)
		}
	}
}

package csi

import (
	"os"
	"testing"
	"time"
)

// A supervisor looks at a daemon while a call removes its directory.
func TestALookAtADaemonCreatesNothing(t *testing.T) {
	p := &publication{dir: t.TempDir()}
	if !p.awaitEnd(t.Context(), time.Second) {
		t.Error("a daemon seems to run in an empty directory")
	}
	if err := os.Remove(p.dir); err != nil {
		t.Fatal(err)
	}
	if !p.awaitEnd(t.Context(), time.Second) {
		t.Error("a daemon seems to run without a directory")
	}
}

package main

import (
	"io"
	"strings"
	"testing"
)

func TestWALGetMistakesNeverLookLikeTheEndOfTheWAL(t *testing.T) {
	const file = " 000000010000000000000001 "
	for _, line := range []string{
		"pg wal-get",
		"pg wal-get" + file + "out extra",
		"pg wal-get pg_wal/out" + file,
		"pg wal-get --bogus" + file + "out",
		"pg --bogus wal-get" + file + "out",
		"pg wal-get --until soon" + file + "out",
		"pg wal-get --config /nonexistent" + file + "out",
		"pg wal-get --store file:///nonexistent" + file + "out",
		"pg walget" + file + "pg_wal/RECOVERYXLOG",
		"wal-get 00000002.history pg_wal/RECOVERYHISTORY",
	} {
		var stderr strings.Builder
		if code := run(t.Context(), strings.Fields(line), nil, io.Discard, &stderr); code != 255 || stderr.Len() == 0 {
			t.Errorf("%s: exit code %d, %q", line, code, &stderr)
		}
	}
}

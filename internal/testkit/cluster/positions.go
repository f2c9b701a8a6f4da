package cluster

import (
	"errors"
	"testing"

	"github.com/btrlog/btrlog"
)

// AppendAt commits one record at each position, and returns the last LSN.
func AppendAt(t *testing.T, w *btrlog.Writer, positions ...btrlog.Position) (last btrlog.LSN) {
	t.Helper()
	for _, pos := range positions {
		lsn, err := w.AppendAt(t.Context(), pos, Payload(w.Info().Next))
		Must(t, err)
		last = lsn
	}
	Must(t, w.Sync(t.Context(), last))
	WantPosition(t, w, positions[len(positions)-1])
	return last
}

// WantPosition checks that an idle writer is at pos and refuses to go back.
func WantPosition(t *testing.T, w *btrlog.Writer, pos btrlog.Position) {
	t.Helper()
	if got := w.CommittedPosition(); got != pos {
		t.Fatalf("the committed position is %d, want %d", got, pos)
	}
	if _, err := w.AppendAt(t.Context(), pos-1, nil); !errors.Is(err, btrlog.ErrInvalid) {
		t.Fatalf("append below position %d: %v", pos, err)
	}
}

// WantSeek checks the result of a seek: an LSN, or an error of the given kind.
func WantSeek(t *testing.T, r *btrlog.Reader, pos btrlog.Position, want btrlog.LSN, kind error) {
	t.Helper()
	if got, err := r.Seek(t.Context(), pos); got != want || !errors.Is(err, kind) {
		t.Fatalf("seek to %d: LSN %d, %v; want %d, %v", pos, got, err, want, kind)
	}
}

// CheckPositions compares a whole log, and seeks every position in it.
func CheckPositions(t *testing.T, r *btrlog.Reader, want ...btrlog.Position) {
	t.Helper()
	Check(t, r, 1, btrlog.LSN(len(want)))
	var pos btrlog.Position
	for rec, err := range r.Scan(t.Context(), 0, 0) {
		Must(t, err)
		data, err := r.Read(t.Context(), rec.LSN, append(make([]byte, 0, 64), '>'))
		if err != nil || string(data) != ">"+string(rec.Data) || rec.Position != want[rec.LSN-1] {
			t.Fatalf("scan gave %+v; read gave %q, %v", rec, data, err)
		}
		for ; pos <= rec.Position; pos++ {
			WantSeek(t, r, pos, rec.LSN, nil)
		}
	}
	WantSeek(t, r, pos, 0, btrlog.ErrNotFound)
}

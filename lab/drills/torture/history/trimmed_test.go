package history

import "testing"

func TestTrimmedRecordsCompleteTheFinalScan(t *testing.T) {
	trimmed := func(lsn, val uint64) Event { return Event{Op: Trimmed, Log: "a", LSN: lsn, Val: val} }
	scan := []Event{
		{Op: Final, Log: "a", LSN: 3, Val: 30, Reader: "c"}, {Op: Final, Log: "a", LSN: 3, Out: OK, Reader: "c"},
	}
	for name, c := range map[string]struct {
		events []Event
		sound  bool
	}{
		"read twice, and one more": {[]Event{trimmed(2, 20), trimmed(1, 10), trimmed(2, 20), trimmed(3, 30)}, true},
		"trimmed too far":          {[]Event{trimmed(1, 10)}, false},
		"two versions":             {[]Event{trimmed(1, 10), trimmed(2, 20), trimmed(2, 21)}, false},
	} {
		var f found
		Merge([][]Event{c.events, scan})[0].finals(&f)
		if (len(f.list) == 0) != c.sound {
			t.Errorf("%s: %v", name, f.list)
		}
	}
}

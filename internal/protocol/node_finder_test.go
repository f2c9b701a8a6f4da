package protocol

import "testing"

// A client that hears something unexpected looks at once, then more and more rarely while it learns
// nothing new.
func TestFinderIsBounded(t *testing.T) {
	var f Finder
	looks := 0
	for now := Time(0); now < 60_000*Millisecond; now += Millisecond {
		if f.Unexpected(now) {
			if f.Unexpected(now) {
				t.Fatal("two looks at a time")
			}
			if looks++; looks == 1 && now > 0 {
				t.Errorf("the first look comes after %d ms", now/Millisecond)
			}
			f.LookupDone(now, false)
		}
	}
	if looks < 30 || looks > 40 {
		t.Errorf("%d looks in a minute", looks)
	}
	f.LookupDone(0, true)
	if !f.Unexpected(minLookupPause) {
		t.Error("no look soon after news")
	}
}

func TestAddressOf(t *testing.T) {
	all := []string{"a", "b", "c"}
	for _, c := range []struct {
		last       string
		unexpected bool
		want       string
	}{{"", false, "a"}, {"", true, "a"}, {"b", false, "b"}, {"b", true, "c"}, {"c", true, "a"}, {"gone", true, "a"}} {
		if got := AddressOf(all, c.last, c.unexpected); got != c.want {
			t.Errorf("after %q, unexpected %v: %s, want %s", c.last, c.unexpected, got, c.want)
		}
	}
}

package report

import (
	"testing"
	"time"
)

func TestClockOffsetIsNeverOverstated(t *testing.T) {
	date := time.Unix(1_000_000, 0)
	const s = time.Second
	for _, c := range []struct{ sent, received, want time.Duration }{
		{900 * time.Millisecond, 901 * time.Millisecond, 0}, // the date is rounded down
		{-4 * s, 4 * s, 0}, // a slow reply
		{61 * s, 62 * s, 60 * s},
		{-62 * s, -60 * s, -60 * s},
	} {
		if got := leastOffset(date, date.Add(c.sent), date.Add(c.received)); got != c.want {
			t.Errorf("sent at %v, received at %v: offset %v, want %v", c.sent, c.received, got, c.want)
		}
	}
}

func TestSkewShowsOnTheNodeWithTheWrongClock(t *testing.T) {
	for name, c := range map[string]struct {
		offsets []time.Duration
		want    time.Duration
	}{
		"alone":             {nil, 0},
		"a peer is wrong":   {[]time.Duration{0, -60}, 0},
		"this one is wrong": {[]time.Duration{60, 60}, 60},
		"one of two, ahead": {[]time.Duration{60}, 60},
		"one of two, late":  {[]time.Duration{-60}, -60},
		"one peer of three": {[]time.Duration{0, 0, 60}, 0},
	} {
		if got := medianSkew(c.offsets); got != c.want {
			t.Errorf("%s: skew %v, want %v", name, got, c.want)
		}
	}
}

package report

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/btrlog/btrlog/internal/cluster/health"
	"github.com/btrlog/btrlog/internal/meta"
)

// scraped returns a function that scrapes a cache every 15 seconds for a while, and returns the
// last result.
func scraped(t *testing.T, load func() ([]meta.MirrorReport, error)) func(time.Duration) []health.Mirror {
	m := &mirrors{load: load, spawn: func(read func()) { go read() }}
	return func(period time.Duration) []health.Mirror {
		for range period / (15 * time.Second) {
			<-time.After(15 * time.Second)
			m.renew(t.Context(), searchForScrapes, scrapeTimeout)
		}
		return m.current()
	}
}

func reportAt(written time.Time) meta.MirrorReport {
	return meta.MirrorReport{Name: "dr", Written: written, Covered: written.Add(-time.Second), Copies: 3}
}

func TestAClusterWithoutAMirrorIsSeldomSearched(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reads := 0
		scrape := scraped(t, func() ([]meta.MirrorReport, error) {
			reads++
			return nil, nil
		})
		if got := scrape(time.Hour); len(got) != 0 || reads != 6 {
			t.Errorf("an hour of scrapes found %v in %d reads, want nothing in 6", got, reads)
		}
	})
}

func TestTheLagOfADeadMirrorGrows(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var died time.Time
		scrape := scraped(t, func() ([]meta.MirrorReport, error) {
			if died.IsZero() {
				return []meta.MirrorReport{reportAt(time.Now())}, nil
			}
			return []meta.MirrorReport{reportAt(died)}, nil
		})
		if got := scrape(time.Minute)[0]; got.Stopped || got.Lag() != time.Second || got.Copies != 3 {
			t.Errorf("a living mirror is %+v", got)
		}
		died = time.Now()
		if got := scrape(time.Minute)[0]; !got.Stopped || got.Lag() != 61*time.Second {
			t.Errorf("a minute after its death, the mirror is %+v", got)
		}
	})
}

func TestOnlyAFailingStoreAgesACachedReport(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var failure error
		scrape := scraped(t, func() ([]meta.MirrorReport, error) {
			return []meta.MirrorReport{reportAt(time.Now())}, failure
		})
		scrape(time.Minute)
		<-time.After(time.Hour)
		if got := scrape(0)[0]; got.Stopped || got.Lag() != time.Second {
			t.Errorf("after an hour without a scrape, the mirror is %+v", got)
		}
		failure = meta.ErrUnavailable
		if got := scrape(time.Minute)[0]; got.Lag() < time.Hour {
			t.Errorf("while the store fails, the mirror is %+v", got)
		}
		failure = nil
		if got := scrape(15 * time.Second)[0]; got.Lag() != time.Second {
			t.Errorf("after the store is back, the mirror is %+v", got)
		}
	})
}

func TestAStoreThatHangsDoesNotHoldUpScrapes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		scrape := scraped(t, func() ([]meta.MirrorReport, error) {
			<-t.Context().Done()
			return nil, meta.ErrUnavailable
		})
		began := time.Now()
		scrape(time.Minute)
		if waited := time.Since(began) - time.Minute; waited != scrapeTimeout {
			t.Errorf("four scrapes waited %v, want %v", waited, scrapeTimeout)
		}
	})
}

func TestAMirrorWithTwoReportsIsShownOnce(t *testing.T) {
	now := time.Now()
	got := newestByName([]meta.MirrorReport{reportAt(now.Add(-time.Hour)), {Name: "other"}, reportAt(now)})
	if len(got) != 2 || !got[0].Written.Equal(now) {
		t.Errorf("got %+v", got)
	}
}

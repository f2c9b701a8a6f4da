package collect

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// TestAgesNeverRunAhead lets a log grow while its node is restarted, and loses what it has stored
// last, at random. What is called old enough is, by the time that has really passed; and a node
// that stays up comes to call it so within an eighth of the age.
func TestAgesNeverRunAhead(t *testing.T) {
	const log, age = protocol.LogID(5), 7 * 24 * time.Hour
	rng := rand.New(rand.NewPCG(1, 2))
	var now, booted time.Duration // true time
	archived := []time.Duration{0}
	a := make(ages)
	stored, err := a.encode(0)
	if err != nil {
		t.Fatal(err)
	}
	most := 0
	for step := range 20_000 {
		now += time.Duration(rng.Int64N(int64(20 * time.Minute)))
		if rng.IntN(3) == 0 {
			archived = append(archived, now)
		}
		steady := step > 15_000
		if !steady && rng.IntN(50) == 0 {
			now += time.Duration(rng.Int64N(int64(5 * time.Hour))) // it is down
			booted = now
			a = decodeAges(stored, 0)
		}
		through := protocol.LSN(len(archived) - 1)
		aged := a.saw(log, through, age, now-booted)
		if aged > 0 && now-archived[aged] < age {
			t.Fatalf("step %d: LSN %d was archived %v ago and is called a week old", step, aged, now-archived[aged])
		}
		if step == 19_999 {
			if next := aged + 1; aged == 0 || now-archived[next] > age+age/8 {
				t.Errorf("LSN %d was archived %v ago and is not called a week old", next, now-archived[next])
			}
		}
		most = max(most, len(a[log]))
		if rng.IntN(3) == 0 {
			if stored, err = a.encode(now - booted); err != nil {
				t.Fatal(err)
			}
		}
	}
	if most < sightings/2 || most > sightings+2 {
		t.Errorf("%d sightings of one log, want about %d", most, sightings)
	}
}

// TestAgesThatCannotBeRead begin anew: a damaged object makes nothing older than it is.
func TestAgesThatCannotBeRead(t *testing.T) {
	const log = `{"format":1,"archived":{"0000000000000005":`
	for _, b := range []string{"", "its time of modification is the store's clock\n",
		`{"format":2,"archived":{"0000000000000005":[[99,9]]}}`, `{"format":1,"archived":{"5x":[[99,9]]}}`,
		log + "[[18446744073709551615,9]]}}", log + "[[5,9],[99,10]]}}", log + "[[99,9],[5,9]]}}"} {
		if a := decodeAges([]byte(b), time.Hour); len(a) != 0 {
			t.Errorf("%s is read as %v", b, a)
		}
	}
	a := decodeAges([]byte(`{"format":1,"archived":{"0000000000000005":[[3600000,9],[5,10]]}}`), time.Minute)
	if got := a.saw(5, 10, time.Hour, time.Minute); got != 9 {
		t.Errorf("archived through 9 for an hour: %d", got)
	}
}

// TestRetentionByAgeAcrossRestarts: a collector that starts trims nothing by age, whatever the
// clocks say, until its own time and that of its predecessors, without the time between them, make
// up the age.
func TestRetentionByAgeAcrossRestarts(t *testing.T) {
	p := newPlace(t, Rules{})
	age := meta.Retention{Age: 10 * time.Hour}
	if _, err := p.cat.SetOptions(t.Context(), "orders", p.log.ID,
		func(o *meta.Options) { o.Retention = age }); err != nil {
		t.Fatal(err)
	}
	round := uint64(0)
	for process := range 4 { // each is up for three hours, and down for years
		p.elapsed = 0
		p.c = New(p.c.cfg)
		for hour := range 4 {
			round++
			p.rounds(round, round, false)
			l, err := p.cat.Load(t.Context(), "orders")
			if err != nil {
				t.Fatal(err)
			}
			seen := 3*process + hour
			if trimmed := l.Record.TrimBefore > 1; trimmed != (seen >= 10) {
				t.Fatalf("seen for %d hours, trimmed before LSN %d; the retention is for 10", seen, l.Record.TrimBefore)
			}
			p.elapsed += time.Hour
			p.wall = p.wall.Add(time.Hour)
		}
		p.wall = p.wall.AddDate(3, 0, 0)
	}
}

package sim

import "testing"

func TestFollowersGetAnnouncedCommits(t *testing.T) {
	followed := &focus{name: "followed", adjust: func(p *params) {
		p.followers, p.writers, p.steady = true, 2, false
		p.faults = []weighted{{"isolate", 1}, {"powerAfterAck", 1}}
	}}
	for seed := range uint64(3) {
		o := runSeed(1+seed, Mutant{focus: followed}, false)
		if o.failure != nil {
			t.Errorf("seed %d: %v", 1+seed, o.failure)
		} else if c := o.counters; c.Announcements == 0 || c.PushedRecords == 0 {
			t.Errorf("seed %d: %d announcements, %d pushed records", 1+seed, c.Announcements, c.PushedRecords)
		}
	}
}

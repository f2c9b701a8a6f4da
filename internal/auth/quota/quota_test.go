package quota

import (
	"testing"
	"time"
)

const run = 10 * time.Second

func within(t *testing.T, what string, got, rate int64) {
	t.Helper()
	// The burst and the overdraft are each worth half a second.
	if want := rate * int64(run/time.Second); got < want*99/100 || got > want*111/100 {
		t.Errorf("%s: %d in %v at a rate of %d", what, got, run, rate)
	}
}

// Four threads that never pause get the rate together, not each.
func TestSharesAddUpToTheRate(t *testing.T) {
	for _, c := range []struct{ rate, cost int64 }{{100, 1}, {5000, 1}, {1 << 20, 8192}, {1 << 30, 1 << 20}} {
		var b Bucket
		var shares [4]Share
		b.SetRate(c.rate, 0)
		got := int64(0)
		for now := time.Duration(0); now < run; now += 100 * time.Microsecond {
			for i := range shares {
				if shares[i].Ready(&b, c.cost, now) {
					shares[i].Spend(c.cost)
					got += c.cost
				}
			}
		}
		within(t, "greedy senders", got, c.rate)
		if b.Refused() == 0 {
			t.Error("no refusal was counted")
		}
	}
}

func TestSenderThatWaitsIsNeverRefused(t *testing.T) {
	var b Bucket
	var s Share
	b.SetRate(1000, 0)
	got := int64(0)
	for now := time.Duration(0); now < run; now += s.Wait(&b, now) + time.Microsecond {
		if !s.Ready(&b, 7, now) {
			t.Fatalf("refused at %v", now)
		}
		s.Spend(7)
		got += 7
	}
	within(t, "a patient sender", got, 1000)
}

// A request that needs two buckets pays nothing to the first while the second refuses it.
func TestReadyAloneCostsOneChunk(t *testing.T) {
	var b Bucket
	var s Share
	b.SetRate(640, 0)
	for range 1000 {
		if !s.Ready(&b, 1, 0) || s.Wait(&b, 0) != 0 {
			t.Fatal("unspent reservations used up the bucket")
		}
	}
}

func TestRequestLargerThanTheBucket(t *testing.T) {
	var b Bucket
	b.SetRate(1000, 0)
	if wait := b.Take(5500, 0); wait != 0 {
		t.Fatalf("the first request must wait %v", wait)
	}
	if wait := b.Take(1, time.Second); wait != 4*time.Second {
		t.Errorf("the next request must wait %v, want 4s", wait)
	}
	if wait := b.Take(1, 5*time.Second); wait != 0 {
		t.Errorf("after that wait, it must wait another %v", wait)
	}
	for range 100 {
		b.Charge(1<<62, 5*time.Second)
	}
	if wait := b.Take(1, 5*time.Second); wait < time.Hour {
		t.Errorf("huge charges leave a wait of %v", wait)
	}
}

func TestChangedRateAppliesAtOnce(t *testing.T) {
	var b Bucket
	var s Share
	b.SetRate(1, 0)
	s.Ready(&b, 1000, 0)
	s.Spend(1000)
	if s.Ready(&b, 1, time.Second) {
		t.Fatal("admitted in deep debt")
	}
	for _, rate := range []int64{100, 0} {
		if b.SetRate(rate, time.Second); s.Wait(&b, time.Second) != 0 || !s.Ready(&b, 1, time.Second) {
			t.Errorf("the old debt survives the change to %d", rate)
		}
	}
}

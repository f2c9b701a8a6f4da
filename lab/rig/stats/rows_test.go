package stats

import "testing"

func TestRows(t *testing.T) {
	var r Rows
	for _, v := range []float64{1, 1.25, 1.5, 1.6, 0} {
		r.AtMost("a", Ratio{Ratio: v}, 1.5, 1.2)
	}
	for _, v := range []float64{1, 0.7, 0.6, 0} {
		r.AtLeast("b", Ratio{Ratio: v}, 0.7, 0)
	}
	r.Printed("c", 3)
	r.None("d", 0)
	r.None("d", 2)
	want := []string{reachedAim, reached, reached, missed, void, reached, reached, missed, void, printed,
		reached, missed}
	for i, x := range r {
		if x.Verdict != want[i] {
			t.Errorf("row %d, %g: %s, must be %s", i, x.Value, x.Verdict, want[i])
		}
	}
	const list = `missed: a: 1.6, must be ≤ 1.5
void: a: 0, must be ≤ 1.5
missed: b: 0.6, must be ≥ 0.7
void: b: 0, must be ≥ 0.7
missed: d: 2, must be 0`
	if err := r.Missed(); err == nil || err.Error() != list {
		t.Errorf("%v", err)
	}
	if err := r[:3].Missed(); err != nil {
		t.Errorf("%v", err)
	}
}

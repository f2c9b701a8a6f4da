package appendpath

import "testing"

func TestCurveSizes(t *testing.T) {
	sizes := curveSizes()
	if len(sizes) != 29 || sizes[0] != 64 || sizes[1] != 91 || sizes[2] != 128 || sizes[28] != 1<<20 {
		t.Errorf("%v", sizes)
	}
}

func TestSteepest(t *testing.T) {
	sizes := []int{100, 200, 400, 800}
	for _, x := range []struct {
		cost []float64
		step float64
		at   int
	}{
		{[]float64{10, 20, 40, 80}, 1, 200},     // by the byte
		{[]float64{10, 10, 10, 10}, 0.5, 200},   // by the record
		{[]float64{10, 10, 400, 400}, 20, 400},  // a cliff
		{[]float64{10, 400, 10, 30}, 20, 200},   // what is cheaper again does not make up for it
		{[]float64{400, 40, 30, 75}, 1.25, 800}, // the first size has no step
	} {
		if step, at := steepest(sizes, x.cost); step != x.step || at != x.at {
			t.Errorf("%v: %g at %d, must be %g at %d", x.cost, step, at, x.step, x.at)
		}
	}
}

func TestRuns(t *testing.T) {
	runs := []float64{1.3, 1.1, 1.7}
	if v := middle(runs); v.Ratio != 1.3 || v.Low != 1.1 || v.High != 1.7 {
		t.Errorf("%+v", v)
	}
	if v := worst(runs); v.Ratio != 1.7 {
		t.Errorf("%+v", v)
	}
	if v := worst(nil); v.Ratio != 0 {
		t.Errorf("%+v: no run is no result", v)
	}
}

package nodecmd

import "testing"

func TestAutoShards(t *testing.T) {
	for _, c := range []struct{ cores, disks, most, want int }{
		{1, 1, 64, 1}, {2, 1, 64, 1}, {8, 1, 64, 4}, {96, 1, 64, 4},
		{2, 3, 64, 3}, {16, 3, 64, 6}, {96, 8, 64, 32},
		{96, 2, 5, 4}, {96, 2, 1, 2}, // small budgets
	} {
		if got := autoShards(c.cores, c.disks, c.most); got != c.want {
			t.Errorf("%+v: %d", c, got)
		}
	}
}

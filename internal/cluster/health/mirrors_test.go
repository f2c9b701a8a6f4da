package health

import "testing"

func TestAMirrorInTroubleIsAWarning(t *testing.T) {
	for _, c := range []struct {
		mirror Mirror
		want   string
	}{
		{Mirror{LagMS: 60_000}, "ok: Nothing is at risk."},
		{Mirror{LagMS: 61_000}, "warning: Mirror dr is 1m1s behind, and a promotion could lose that much."},
		{Mirror{Broken: 1}, "warning: Mirror dr has 1 broken copy."},
		{Mirror{Split: 2, Broken: 1, LagMS: 61_000}, "warning: 2 logs of mirror dr are writable in both regions."},
	} {
		c.mirror.Name = "dr"
		a := Assess(&Cluster{Mirrors: []Mirror{c.mirror}})
		if got := string(a.Severity) + ": " + a.Headline(); got != c.want || len(a.Mirrors) != 1 {
			t.Errorf("%q with the mirrors %v, want %q", got, a.Mirrors, c.want)
		}
	}
}

func TestAMirrorHasOneSentence(t *testing.T) {
	m := Mirror{Name: "dr", Source: "east", Copies: 1, LagMS: 260}
	if got, want := m.Sentence(), "Mirror dr copies 1 log from east, and is 300ms behind."; got != want {
		t.Errorf("%q, want %q", got, want)
	}
	m.Stopped = true
	m.LagMS = 31_200
	if got, want := m.Sentence(), "Mirror dr has stopped copying 1 log from east, and is 31s behind."; got != want {
		t.Errorf("%q, want %q", got, want)
	}
}

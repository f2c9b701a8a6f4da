package health

import "testing"

func TestAMirrorInTroubleIsAWarning(t *testing.T) {
	for _, c := range []struct {
		mirror Mirror
		want   string
	}{
		{Mirror{LagMS: 60_000}, "ok: Nothing is at risk."},
		{Mirror{LagMS: 61_000}, "warning: Mirror dr is 1m1s behind, and a promotion could lose that much."},
		{Mirror{Stopped: true, LagMS: 21_000}, "warning: Mirror dr has stopped, so it protects no new record."},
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

func TestACopyThatNoMirrorFollowsIsAWarning(t *testing.T) {
	copies := []Copy{{Name: "acme.orders", Source: "east"}}
	for _, c := range []struct {
		mirror   Mirror
		followed bool
	}{
		{Mirror{Name: "dr", SourceID: "east"}, true},
		{Mirror{Name: "acme.dr", SourceID: "east", Patterns: []string{"acme.*"}}, true},
		{Mirror{Name: "dr"}, true}, // as a mirror of release 0.4.0 has stored it
		{Mirror{Name: "dr", SourceID: "north"}, false},
		{Mirror{Name: "dr", SourceID: "east", Patterns: []string{"users"}}, false},
		{Mirror{Name: "beta.dr", SourceID: "east"}, false},
	} {
		a := Assess(&Cluster{Mirrors: []Mirror{c.mirror}, Copies: copies})
		if unfollowed := a.Count(CopyUnfollowed) == 1; unfollowed == c.followed {
			t.Errorf("with the mirror %+v, the assessment is %q", c.mirror, a.Headline())
		}
	}
}

func TestAMissedLogAndAMissedRevocationAreFindings(t *testing.T) {
	var a Assessment
	a.addMirrors([]Mirror{{Name: "dr", Unmatched: []string{"ordres"}, Unrevoked: "a right is missing"}, {Name: "well"}})
	if a.Count(MirrorMissesLog) != 1 || a.Count(RevocationNotCopied) != 1 || len(a.Findings) != 2 {
		t.Errorf("the findings are %+v", a.Findings)
	}
}

package pairs

import (
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

const termOne protocol.Epoch = 1_000_000_000

// protected returns a pair whose copy has all ten records, and what its mirror says of that.
func protected() *Pair {
	now := time.Now()
	history := protocol.History{{Epoch: 1, Start: 1}}
	original := &meta.LogRecord{Name: "acme.log", ID: 7, TrimBefore: 1, Epoch: 1, History: history}
	role := meta.Role{Kind: meta.Copy, Cluster: "east"}
	replica := &meta.LogRecord{Name: "acme.log", ID: 7, TrimBefore: 1, Role: role}
	report := &meta.MirrorReport{Name: "dr", Source: "east", Target: "west", Written: now, Others: now}
	return &Pair{
		Source: &Side{Cluster: "east", Log: original, End: 10, HasEnd: true},
		Copy:   Side{Cluster: "west", Log: replica, End: 10, HasEnd: true},
		Note:   &meta.CopyNote{Source: "east", History: history, End: 10, Since: now.Add(-time.Hour)},
		Claim:  ClaimIn(report, "acme.log"),
		Now:    now,
	}
}

func TestBothSidesNameTheCause(t *testing.T) {
	deleted := func(p *Pair, epoch protocol.Epoch) {
		p.Source.Log.ID = 0
		p.SourceDeletion = meta.Deletion{Deleted: true, Epoch: epoch}
	}
	for want, change := range map[Cause]func(*Pair){
		Proved:    func(*Pair) {},
		NoCopy:    func(p *Pair) { p.Copy.Log = new(meta.LogRecord) },
		NameTaken: func(p *Pair) { p.Copy.Log = &meta.LogRecord{ID: 8} },
		Unproved:  func(p *Pair) { p.Note = new(meta.CopyNote) },
		Differs:   func(p *Pair) { p.Source.End = 9 },
		GivenUp: func(p *Pair) {
			p.Source.Log.Lost = []meta.LostRange{{Lost: protocol.Lost{From: 8, To: 99, Skipped: true}}}
		},
		Incomplete:    func(p *Pair) { p.Copy.Log.TrimBefore = 3 },
		Orphan:        func(p *Pair) { deleted(p, 2) },
		SourceDeleted: func(p *Pair) { deleted(p, termOne) },
		SourceLacks:   func(p *Pair) { p.Source.Log.ID = 0 },
		NameOfOrphan: func(p *Pair) {
			deleted(p, 0)
			p.Source.Log.ID = 8
		},
		DeletedElsewhere: func(p *Pair) {
			p.Copy.Log = new(meta.LogRecord)
			p.CopyDeletion = meta.Deletion{Deleted: true, Epoch: termOne}
		},
		CopyDeleted: func(p *Pair) {
			p.Copy.Log = new(meta.LogRecord)
			p.CopyDeletion = meta.Deletion{Deleted: true, Epoch: 2}
		},
		SourceMoved:   func(p *Pair) { p.Source.Log.Role = meta.Role{Kind: meta.Copy, Term: 1, Cluster: "north"} },
		Homeless:      func(p *Pair) { p.Source.Log.Role = meta.Role{Kind: meta.Copy, Term: 1, Cluster: "west"} },
		Unfinished:    func(p *Pair) { p.Source.Log.Role = meta.Role{Kind: meta.Sealed, Term: 1, Cluster: "west"} },
		TwoHomes:      func(p *Pair) { p.Copy.Log.Role = meta.Role{Term: 1} },
		TwoEqualHomes: func(p *Pair) { p.Copy.Log.Role = meta.Role{} },
		LeftBehind:    func(p *Pair) { p.Copy.Log.Role.Kind = meta.Sealed },
		NewerHome:     func(p *Pair) { p.Copy.Log.Role.Term = 1 },
		OtherHome:     func(p *Pair) { p.Copy.Log.Role.Cluster = "north" },
	} {
		p := protected()
		change(p)
		if got := Classify(p); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func TestAClaimIsTestedAgainstTheCopy(t *testing.T) {
	for name, c := range map[string]struct {
		change   func(*Pair)
		want     Cause
		believed bool
	}{
		"a true claim":      {func(*Pair) {}, Proved, true},
		"a dead mirror":     {func(p *Pair) { p.Now = p.Now.Add(time.Minute) }, Stopped, true},
		"no mirror":         {func(p *Pair) { p.Claim = Claim{} }, Unfollowed, false},
		"a hidden report":   {func(p *Pair) { p.Claim = Claim{Hidden: true} }, Hidden, false},
		"a shorter copy":    {func(p *Pair) { p.Copy.End = 9 }, Contradicted, false},
		"silent nodes":      {func(p *Pair) { p.Copy.HasEnd = false }, Contradicted, false},
		"another term":      {func(p *Pair) { p.Copy.Log.Role.Term = 1 }, Unproved, false},
		"another log":       {func(p *Pair) { p.Claim.Entry.ID = protocol.LogID(8).String() }, Unchecked, false},
		"an earlier report": {func(p *Pair) { p.Note.Since = p.Now.Add(time.Second) }, Unchecked, false},
		"no clock":          {func(p *Pair) { p.Claim.Undated = true }, Undated, false},
		"a later release":   {func(p *Pair) { p.Claim.Entry.Cause = "new" }, "new", false},
	} {
		p := protected()
		p.Source = nil
		c.change(p)
		covered, proved := p.Covered()
		if got := Classify(p); got != c.want || (proved && !covered.IsZero()) != c.believed {
			t.Errorf("%s: the cause is %s, and the claim %v, proved: %t", name, got, covered, proved)
		}
	}
}

// A report from before the copy's present course has the end of another course.
func TestAnEarlierReportNeitherContradictsNorExtendsTheNote(t *testing.T) {
	p := protected()
	p.Source = nil
	p.Note.Covered = p.Now.Add(-time.Minute)
	p.Claim.Report.Ends = map[string]protocol.LSN{p.Copy.Log.ID.String(): 11}
	if got := Classify(p); got != Contradicted {
		t.Errorf("with a current report, the cause is %s", got)
	}

	p.Note.Since = p.Claim.Report.Written.Add(time.Millisecond)
	covered, proved := p.Covered()
	if got := Classify(p); got != Proved || !proved || !covered.Equal(p.Note.Covered) {
		t.Errorf("with an earlier report, the cause is %s, and the claim %v, proved: %t", got, covered, proved)
	}
}

// A mirror that has missed the opening of the new home would count the log among its idle ones.
func TestAReportDoesNotExtendTheClaimOfASwitch(t *testing.T) {
	p := protected()
	p.Source = nil
	p.Note.BySwitch = true
	p.Note.Covered = p.Now.Add(-time.Hour)
	if covered, proved := p.Covered(); !proved || !covered.Equal(p.Note.Covered) {
		t.Errorf("the claim is %v, proved: %t; want the switch's %v", covered, proved, p.Note.Covered)
	}
}

func TestALivingMirrorsProblemWins(t *testing.T) {
	p := protected()
	stray := *p.Claim.Report
	stray.Behind = []meta.MirroredLog{{Name: "acme.log", Cause: string(SourceMoved)}}
	stranger := *p.Claim.Report
	stranger.Name = "beta.mirror"
	if got := BestClaim([]meta.MirrorReport{*p.Claim.Report, stray}, p.Copy.Log, p.Now); got.cause() != SourceMoved {
		t.Errorf("the claim is %+v", got)
	}
	if got := BestClaim([]meta.MirrorReport{stranger}, p.Copy.Log, p.Now); got.Report != nil {
		t.Error("a tenant's mirror speaks for another tenant's copy")
	}
}

func TestEachProblemHasAWayOn(t *testing.T) {
	passes := map[Cause]bool{NewCopy: true, LostPlace: true, Unproved: true}
	for cause, m := range meanings {
		advice := cause.Advice(Places{})
		inOrder := m.state == Home || m.state == Following || cause == Orphan
		if inOrder != (advice == "") || !inOrder && !passes[cause] && !strings.Contains(advice, ";") {
			t.Errorf("%s has the advice %q", cause, advice)
		}
	}
}

func TestWhatIsInDoubt(t *testing.T) {
	entry := func(epoch protocol.Epoch, start protocol.LSN) protocol.HistoryEntry {
		return protocol.HistoryEntry{Epoch: epoch, Start: start}
	}
	noted := protocol.History{entry(1, 1), entry(3, 5)}
	for name, c := range map[string]struct {
		now  protocol.History
		from protocol.LSN // zero if nothing is in doubt
	}{
		"the same history":      {noted, 0},
		"a takeover at the end": {append(noted[:2:2], entry(4, 11)), 0},
		"a power failure":       {append(noted[:2:2], entry(4, 8), entry(5, 20)), 8},
		"a replaced entry":      {protocol.History{entry(1, 1), entry(6, 5)}, 5},
		"a shortened history":   {protocol.History{entry(300, 900)}, 5},
		"a rollback":            {protocol.History{entry(1, 1), entry(2, 3)}, 1},
		"a rollback and opens":  {protocol.History{entry(1, 1), entry(2, 3), entry(4, 9)}, 1},
	} {
		p := protected()
		p.Note.History = noted
		p.Source.Log.History = c.now
		source := Noted{Cluster: "east", Log: p.Source.Log, Note: new(meta.CopyNote)}
		note, first := Prove(source, Noted{Cluster: "west", Log: p.Copy.Log, Note: p.Note}, 10)
		if note.Doubt.From != c.from || note.Inherited || first != (protocol.Range{}) || !Describes(&note, source.Log) {
			t.Errorf("%s: the note is %+v, want doubt from LSN %d", name, note, c.from)
		}
	}
}

func TestAnOrphanThatWillNeverGoIsAProblem(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*Pair)
		want   Cause
	}{
		"a running mirror": {func(*Pair) {}, Orphan},
		"a hidden report":  {func(p *Pair) { p.Claim = Claim{Hidden: true} }, Orphan},
		"no mirror":        {func(p *Pair) { p.Claim = Claim{} }, UnattendedOrphan},
		"a dead mirror":    {func(p *Pair) { p.Now = p.Now.Add(time.Minute) }, UnattendedOrphan},
		"a reader's hold":  {func(p *Pair) { p.Copy.Log.Holds = []meta.Hold{{Name: "export"}} }, HeldOrphan},
		"no rejoin yet":    {func(p *Pair) { p.Copy.Log.Role.Kind = meta.Sealed }, HomeDeleted},
	} {
		p := protected()
		p.Source = nil
		p.Copy.Log.Role.Orphan = true
		c.change(p)
		if got := Classify(p); got != c.want || (got.Advice(Places{}) == "") != (got == Orphan) {
			t.Errorf("%s: the cause is %s, with the advice %q", name, got, got.Advice(Places{}))
		}
	}
}

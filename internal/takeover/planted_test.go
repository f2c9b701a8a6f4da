package takeover

import (
	"testing"

	"github.com/btrlog/btrlog/lab/rig/overlay"
)

// plantedFault is a bug in the real code that the simulator's short tests must notice. The stage
// "planted" of the long tier compiles them with each one; see planted_run_test.go.
type plantedFault struct {
	name, file   string
	right, wrong string
}

var plantedFaults = []plantedFault{
	{"install-unchecked", "call.go", "c.opener.Installed(a.host.Now(), err)", "c.opener.Installed(a.host.Now(), nil)"},
	{"consent-for-any-owner", "attempt.go", "if checksOwner {\n\t\tr.From", "if a.silence > 0 {\n\t\tr.From"},
	{"silence-for-any-owner", "attempt.go", "if checksOwner {\n\t\tr.From", "if a.consent != nil {\n\t\tr.From"},
	{"lost-race-412", "../meta/logs.go", "return nil, nil // an earlier attempt succeeded (R13, X3)",
		"return nil, fenced(w, old)"},
	{"forget-loss", "attempt.go", "Lost:     in.Lost,", ""},
	{"delete-unchecked", "delete.go", "DeleteAsDecided(ctx, d.gate, &raised)", "DeleteAsDecided(ctx, d.gate, nil)"},
	{"delete-unfenced", "delete.go", "if given >= need {", "if given >= need-1 {"},
	{"retry-fences-anybody", "retry.go", "p = p.following(acquired)", "p = p.following(meta.Owner{})"},
	{"retry-after-any-move", "retry.go", "log.Record.Displaced.Nonce != acquired.Nonce",
		`log.Record.Displaced.Nonce == ""`},
	{"resume-after-install", "resume.go", "(neverInstalled ||", "(neverInstalled || true ||"},
	{"discard-without-gate", "attempt.go", "Loses:    a.gate,", ""},
	{"successor-from-any-owner", "discard.go", "from: recorded.Metadata.Owner(),", "log: recorded.Metadata.ID,"},
	{"last-records-from-any-owner", "loss.go", "p.following(rec.Owner())", "p.following(meta.Owner{})"},
	{"discard-from-any-owner", "discard.go", "p = p.following(rec.Owner())", ""},
}

func (f plantedFault) plant(t *testing.T) overlay.Overlay {
	t.Helper()
	changes := overlay.Overlay{}
	if err := changes.Replace(f.file, f.right, f.wrong); err != nil {
		t.Fatalf("%s: %v", f.name, err)
	}
	return changes
}

func TestPlantedFaultsFitTheCode(t *testing.T) {
	for _, f := range plantedFaults {
		f.plant(t)
	}
}

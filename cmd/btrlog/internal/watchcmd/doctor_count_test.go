package watchcmd

import (
	"strings"
	"testing"

	"github.com/btrlog/btrlog/internal/ops/doctor"
)

func TestTheDoctorCountsTheEntriesThatItPrints(t *testing.T) {
	shared := doctor.Found(doctor.Warning, "auth", "the node asks for no credentials")
	d := diagnosis{Warnings: 3, Findings: []doctor.Finding{shared.On("n1"), shared.On("n2"), shared.On("n3")}}
	var out strings.Builder
	if err := d.print(&out, false); err != nil {
		t.Fatal(err)
	}
	if !strings.HasPrefix(out.String(), "0 problems, 1 warning:\n") {
		t.Errorf("it prints\n%s", &out)
	}
}

func TestTheDoctorShowsPassedChecksOnlyOnRequest(t *testing.T) {
	d := diagnosis{Paths: []doctor.Path{{To: "n1"}}, Findings: []doctor.Finding{
		doctor.Found(doctor.Unchecked, "power_cut", "unknown"),
		doctor.Found(doctor.Note, "versions", "not finalized").WithFix("finalize"),
		doctor.Found(doctor.Note, "io_uring", "available"),
		doctor.Found(doctor.OK, "mtu", "wide enough").On("n1"),
		doctor.Found(doctor.OK, "mtu", "wide enough").On("n2"),
	}}
	for _, all := range []bool{false, true} {
		var out strings.Builder
		if err := d.print(&out, all); err != nil {
			t.Fatal(err)
		}
		for text, want := range map[string]bool{
			"power_cut": true, "fix: finalize": true, "0 problems, 0 warnings, 1 check passed": true,
			"io_uring": all, "mtu on n1, n2": all, "FROM": all, "--all": !all,
		} {
			if strings.Contains(out.String(), text) != want {
				t.Errorf("with all=%v, the presence of %q should be %v:\n%s", all, text, want, &out)
			}
		}
	}
}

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
	if err := d.print(&out); err != nil {
		t.Fatal(err)
	}
	if !strings.HasPrefix(out.String(), "0 problems, 1 warning:\n") {
		t.Errorf("it prints\n%s", &out)
	}
}

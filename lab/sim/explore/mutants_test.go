//go:build btrlog_mutants

package explore

import (
	"strings"
	"testing"

	"github.com/btrlog/btrlog/internal/protocol"
)

// TestExploreFindsMutants checks that the explorer finds a broken rule, by the same path each time.
func TestExploreFindsMutants(t *testing.T) {
	maintained := Options{Nodes: 1, Qw: 1, Writers: 3, Records: 2, Opened: true, Reopens: 1, Maintains: 1}
	for _, c := range []struct {
		rules  protocol.Rules
		o      Options
		broken string
	}{
		{
			protocol.Rules{WatermarkBeforeActivate: true},
			Options{Nodes: 3, Qw: 2, Writers: 2, Records: 2, Opened: true},
			"S4",
		},
		{protocol.Rules{ReadWithoutFence: true}, Options{Nodes: 3, Qw: 2, Writers: 2, Records: 1}, "S"},
		{
			protocol.Rules{AckForPeers: true},
			Options{Nodes: 3, Qw: 2, Writers: 2, Records: 1, Opened: true, Forwarder: true},
			"S",
		},
		{protocol.Rules{MaintenanceAppends: true}, maintained, "S4"},
		{protocol.Rules{MaintenanceFences: true}, maintained, "P16"},
		{protocol.Rules{NoRepair: true}, Options{Nodes: 3, Qw: 2, Writers: 2, Records: 1}, "S"},
		{protocol.Rules{CommitBelowQuorum: true}, Options{Nodes: 3, Qw: 2, Writers: 2, Records: 1}, "S"},
	} {
		c.o.Rules = c.rules
		f := Run(c.o)
		t.Log(f.Text(c.o))
		if !strings.HasPrefix(f.Rule, c.broken) || len(f.Trace) == 0 || f.Exhausted {
			t.Errorf("%+v: %q after %d steps", c.rules, f.Rule, len(f.Trace))
		}
		if again := Run(c.o); strings.Join(again.Trace, "\n") != strings.Join(f.Trace, "\n") ||
			again.States != f.States {
			t.Errorf("%+v: another way the second time", c.rules)
		}
	}
}

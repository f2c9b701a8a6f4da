package archivecmd

import (
	"time"

	"github.com/spf13/pflag"

	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/ops/cost"
)

// costMirror holds the flags of 'btrlog cost' that describe a mirror.
type costMirror struct {
	cost.Mirror
	wanted bool
}

func (m *costMirror) flags(f *pflag.FlagSet) {
	f.BoolVar(&m.wanted, "mirror", false, "include a mirror of all logs in a second region")
	f.DurationVar(&m.Interval, "mirror-interval", 250*time.Millisecond, "the mirror's --interval")
	f.StringVar(&m.Kind, "mirror-kind", "unmarked",
		"kind of the mirrored logs, which decides how many listings they need: "+cost.MirrorKinds())
	f.Float64Var(&m.Transfer, "mirror-gb-price", 0.02, "price of a GB that crosses between the regions")
	cli.RefuseZero(f, "mirror-interval", "mirror-kind")
	cli.AllowZero(f, "mirror-gb-price")
}

// chosen returns the mirror, or nil if the estimate has none.
func (m *costMirror) chosen(f *pflag.FlagSet) (*cost.Mirror, error) {
	if m.wanted && f.Changed("measure") {
		return nil, cli.Usagef("--measure counts the requests of one cluster, so it cannot be used with --mirror")
	}
	if m.wanted {
		return &m.Mirror, nil
	}
	for _, name := range []string{"mirror-interval", "mirror-kind", "mirror-gb-price"} {
		if f.Changed(name) {
			return nil, cli.Usagef("--%s needs --mirror", name)
		}
	}
	return nil, nil
}

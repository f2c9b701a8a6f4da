package notation_test

import (
	"testing"

	"github.com/btrlog/btrlog/lab/rig/spellings"
	"github.com/btrlog/btrlog/notation"
)

func TestSpellings(t *testing.T) {
	spellings.Sizes.Check(t, "Size", notation.Size)
	spellings.Shares.Check(t, "Percent", notation.Percent)
	spellings.Durations.Check(t, "Duration", notation.Duration)
	spellings.Booleans.Check(t, "Bool", notation.Bool)
	spellings.Sockets.Check(t, "Socket", notation.Socket)
}

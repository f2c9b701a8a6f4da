package logcmd

import (
	"strings"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/protocol"
)

func TestRecoverOffersALossOnlyIfSomethingIsAbsent(t *testing.T) {
	for cause, want := range map[error]bool{protocol.ErrCommittedAbsent: true, protocol.ErrNoSpace: false} {
		err := new(recoverFlags).explain("orders", &btrlog.Error{Kind: btrlog.ErrUnavailable, Err: cause})
		if advice := cli.Advice(err); strings.Contains(advice, "--accept-loss") != want {
			t.Errorf("after %q, the advice is %q", cause, advice)
		}
	}
}

func TestAppendWarnsBeforeItIsRepeated(t *testing.T) {
	a := appender{records: 1, first: 7}
	for kind, want := range map[error]bool{btrlog.ErrFenced: true, btrlog.ErrTampered: false} {
		if advice := a.advice(&btrlog.Error{Kind: kind}); strings.Contains(advice, "read from LSN 7") != want {
			t.Errorf("after %q, the advice is %q", kind, advice)
		}
	}
}

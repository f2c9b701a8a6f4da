package admin

import (
	"fmt"
	"strings"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/cli"
)

func (rep *Report) printHolds(b *strings.Builder, all bool) {
	for i, h := range rep.Holds {
		if i == FirstLogs && !all {
			fmt.Fprintf(b, "and %d more holds; --all lists them\n", len(rep.Holds)-i)
			break
		}
		if btrlog.LSN(h.From) == btrlog.BeyondEnd {
			fmt.Fprintf(b, "log %s: hold %s protects it from deletion\n", h.Log, h.Name)
			continue
		}
		fmt.Fprintf(b, "log %s: hold %s of %s keeps %s%s\n", h.Log, h.Name, h.Holder,
			cli.Plural(int64(h.Records), "record"),
			cli.OrElse(h.Stuck, ", and is stuck since "+cli.Stamp(h.Renewed), ""))
	}
}

package cluster

import (
	"context"
	"fmt"

	"github.com/btrlog/btrlog/lab/loadgen"
)

// Flood implements loadgen.Flooder. Like the peers in Java, it uses the client as a bulk load
// would, without a completion for each record.
func (t *Target) Flood(ctx context.Context, f loadgen.Flood) (perSecond float64, err error) {
	// The other logs have callbacks, which tell a writer that somebody waits for every record.
	options := t.o
	options.Window = max(options.Window, f.Window/f.Logs)
	for i := len(t.flooded[options.Window]); i < f.Logs; i++ {
		w, err := t.openWriter(ctx, fmt.Sprintf("%sflood%d-%d", t.prefix, options.Window, i), options)
		if err != nil {
			return 0, err
		}
		t.flooded[options.Window] = append(t.flooded[options.Window], w)
	}
	return f.RunOn(ctx, t.flooded[options.Window][:f.Logs])
}

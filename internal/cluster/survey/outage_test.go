package survey

import (
	"context"
	"errors"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/objstore/faulty"
	"github.com/btrlog/btrlog/objstore/memory"
)

// When the limit ends the survey, the store has long said what is wrong.
func TestASurveyThatTimesOutKeepsTheStoresError(t *testing.T) {
	delays := map[string]time.Duration{"between two attempts": 0, "in an attempt": 60 * time.Millisecond}
	for when, delay := range delays {
		synctest.Test(t, func(t *testing.T) {
			store := faulty.New(memory.New(memory.Options{}), faulty.Config{
				Delay: func(ctx context.Context, _ faulty.Op, _ string) error {
					<-time.After(delay)
					return ctx.Err()
				},
			})
			store.Add(faulty.Rule{Fault: faulty.Unavailable})
			catalog, err := meta.New(store, meta.Config{Now: time.Now, Random: rand.Uint64})
			if err != nil {
				t.Fatal(err)
			}
			_, err = Take(t.Context(), Config{Catalog: catalog, Timeout: 100 * time.Millisecond})
			if !errors.Is(err, meta.ErrUnavailable) || !strings.Contains(err.Error(), "no log for 100ms") ||
				!strings.Contains(err.Error(), "injected fault") {
				t.Errorf("%s, the survey ended with %v", when, err)
			}
		})
	}
}

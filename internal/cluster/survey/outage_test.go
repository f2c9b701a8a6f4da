package survey

import (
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

// The limit ends the survey between two attempts, when the store has long said what is wrong.
func TestASurveyThatTimesOutKeepsTheStoresError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := faulty.New(memory.New(memory.Options{}), faulty.Config{})
		store.Add(faulty.Rule{Fault: faulty.Unavailable})
		catalog, err := meta.New(store, meta.Config{Now: time.Now, Random: rand.Uint64})
		if err != nil {
			t.Fatal(err)
		}
		_, err = Take(t.Context(), Config{Catalog: catalog, Timeout: 100 * time.Millisecond})
		if !errors.Is(err, meta.ErrUnavailable) || !strings.Contains(err.Error(), "no log for 100ms") ||
			!strings.Contains(err.Error(), "injected fault") {
			t.Errorf("the survey ended with %v", err)
		}
	})
}

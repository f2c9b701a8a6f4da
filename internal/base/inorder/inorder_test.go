package inorder

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
)

// While the first call is blocked, exactly limit calls begin. Its result still comes first.
func TestBoundAndOrder(t *testing.T) {
	for _, limit := range []int{1, 2, 7} {
		synctest.Test(t, func(t *testing.T) {
			const n = 50
			inputs := func(yield func(int, error) bool) {
				for i := 0; i < n && yield(i, nil); i++ {
				}
			}
			var begun atomic.Int64
			release := make(chan struct{})
			go func() {
				synctest.Wait()
				if got := begun.Load(); got != int64(limit) {
					t.Errorf("%d calls began with a limit of %d", got, limit)
				}
				close(release)
			}()
			next := 0
			for r := range Map(t.Context(), limit, inputs, func(_ context.Context, i int) (int, error) {
				if begun.Add(1); i == 0 {
					<-release
				}
				return -i, nil
			}) {
				if r != (Result[int, int]{In: next, Out: -next}) {
					t.Errorf("result %d is %+v", next, r)
				}
				next++
			}
			if next != n {
				t.Errorf("%d results, want %d", next, n)
			}
		})
	}
}

package access

import (
	"context"
	"sync"

	"golang.org/x/sync/semaphore"
)

// Budget is memory or work that all clients share, and of which no tenant gets more than a part.
type Budget struct {
	all     *semaphore.Weighted
	part    int64
	tenants sync.Map // from a name to the semaphore of its part
}

// NewBudget needs a part that suffices for the largest request.
func NewBudget(all, part int64) *Budget { return &Budget{all: semaphore.NewWeighted(all), part: part} }

// of returns the part of a user's tenant, or nil if there is no tenant.
func (b *Budget) of(u *User) *semaphore.Weighted {
	if u == nil || u.Tenant == "" {
		return nil
	}
	own, ok := b.tenants.Load(u.Tenant)
	if !ok {
		own, _ = b.tenants.LoadOrStore(u.Tenant, semaphore.NewWeighted(b.part))
	}
	return own.(*semaphore.Weighted)
}

// take goes to the tenant's part first. A tenant that has used that up then waits without holding
// anything that the others need.
func (b *Budget) take(u *User, n int64, from func(*semaphore.Weighted) bool) bool {
	own := b.of(u)
	if own != nil && !from(own) {
		return false
	}
	got := from(b.all)
	if !got && own != nil {
		own.Release(n)
	}
	return got
}

// Take waits, and returns false if ctx ends first.
func (b *Budget) Take(ctx context.Context, u *User, n int64) bool {
	return b.take(u, n, func(s *semaphore.Weighted) bool { return s.TryAcquire(n) || s.Acquire(ctx, n) == nil })
}

// Try does not wait.
func (b *Budget) Try(u *User, n int64) bool {
	return b.take(u, n, func(s *semaphore.Weighted) bool { return s.TryAcquire(n) })
}

// Return gives back what was taken.
func (b *Budget) Return(u *User, n int64) {
	if own := b.of(u); own != nil {
		own.Release(n)
	}
	b.all.Release(n)
}

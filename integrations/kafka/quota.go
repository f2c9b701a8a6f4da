package kafka

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog/integrations/kafka/internal/access"
	"github.com/btrlog/btrlog/integrations/kafka/internal/catalog"
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/tenancy"
)

// A tenant's rates work on credit. A request waits until the tenant has no debt, and is then
// charged in full, however large it is. The debt that it leaves delays the next request.
//
// Kafka's replies have a field that asks the client to slow down. The gateway waits instead,
// because a client could ignore that field, or connect again.

var errQuota = fmt.Errorf("%w The tenant has used up its quota", kerr.RequestTimedOut)

// awaitQuota waits until the tenant has no debt in the rates that are not zero in kinds. It returns
// errQuota if ctx ends. The caller charges the user afterwards.
func (c *call) awaitQuota(ctx context.Context, kinds tenancy.Rates) error {
	for ctx.Err() == nil {
		debt := c.user.Debt(kinds)
		if debt <= 0 {
			return nil
		}
		began := time.Now()
		// It sleeps in steps, because the quota may be raised.
		_ = retry.Sleep(ctx, min(debt, time.Second)) // the loop checks the context
		c.gateway.counters.throttled.Add(int64(time.Since(began)))
	}
	return errQuota
}

// pay waits for the quota and charges it, for work whose cost is known before.
func (c *call) pay(cost tenancy.Rates) error {
	if err := c.awaitQuota(c.limited(c.ctx, patience/2), cost); err != nil {
		return err
	}
	c.user.Charge(cost)
	return nil
}

// borrowBuffer returns a buffer for a large request, once the user's share of requestMemory has
// room for it. The next cleanUp gives both back.
func (c *call) borrowBuffer(user *access.User, size int64) (*[]byte, error) {
	memory := c.gateway.requestMemory
	// Try goes first, so that the usual case needs no timer.
	if !memory.Try(user, size) && !memory.Take(c.limited(c.ctx, 2*patience), user, size) {
		return nil, fmt.Errorf("%w: other requests have taken all memory", errRefused)
	}
	buffer := buffers.Get().(*[]byte)
	c.cleanups = append(c.cleanups, func() {
		buffers.Put(buffer)
		memory.Return(user, size)
	})
	return buffer, nil
}

// describeQuotas answers DescribeClientQuotas, versions 0 to 1. No user or client has a quota of
// its own. Kafka's tool asks this before it describes a user.
func (*call) describeQuotas(*kmsg.DescribeClientQuotasRequest) *kmsg.DescribeClientQuotasResponse {
	return &kmsg.DescribeClientQuotasResponse{Entries: []kmsg.DescribeClientQuotasResponseEntry{}}
}

func admitAll(*catalog.View, int32) error { return nil }

// logQuota checks that a topic's tenant has room for more partitions. Its partitions and its other
// logs count against one limit. The view here may lag, so the catalog repeats the returned check
// when it makes the change.
func (c *call) logQuota(topic string, more int32) (catalog.Admit, error) {
	limit := c.gateway.guard.MaxLogs(topic)
	if limit == 0 {
		return admitAll, nil
	}
	prefix := tenancy.TenantOf(topic) + "."
	var otherLogs int64
	for _, err := range c.gateway.client.Logs(c.ctx, prefix) {
		if err != nil && !tenancy.IsUnusableLog(err) { // an unusable record may be that of a live log
			return nil, err
		}
		otherLogs++
	}
	admit := func(v *catalog.View, more int32) error {
		logs := otherLogs + int64(more)
		for name, t := range v.Topics {
			if strings.HasPrefix(name, prefix) {
				logs += int64(t.Partitions)
			}
		}
		if logs > limit {
			return fmt.Errorf("%w The tenant may have %d partitions and logs", kerr.PolicyViolation, limit)
		}
		return nil
	}
	return admit, admit(c.gateway.catalog.View(), more)
}

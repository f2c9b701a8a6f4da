package proxy

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/internal/auth"
)

func TestPartitionsCountAsLogs(t *testing.T) {
	w := newWorld(t) // it has acme.a
	topic := strings.Repeat("0f", 16)
	for i := range 1100 { // the catalog is not on the first page
		w.put(fmt.Sprintf("logs/filler%d.json", i), "")
	}
	for _, name := range []string{
		"kafka-acme-" + topic + "-0", "my-gateways-catalog", "my-gateways-acme-" + topic + "-12",
		"kafka-acme-east-" + topic + "-0", "kafka-" + topic + "-0", "nobody-acme-" + topic + "-0",
	} {
		must(w.create(context.Background(), name))
	}
	ctx, by := as(auth.Grant{Tenant: "acme", Ops: auth.Create})
	by.maxLogs = 4
	if _, err := w.create(ctx, "acme.b"); err != nil {
		t.Errorf("the second log beside two partitions: %v", err)
	}
	if _, err := w.create(ctx, "acme.c"); err == nil || !strings.Contains(err.Error(), "limit of 4 logs") {
		t.Errorf("the third log beside two partitions: %v", err)
	}
}

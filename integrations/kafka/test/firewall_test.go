//go:build hosts

package test

import (
	"context"
	"errors"
	"net/netip"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/btrlog/btrlog/internal/testkit/testport"
	"github.com/btrlog/btrlog/lab/rig/firewall"
)

func TestSilentConnectionsBetweenGatewaysAreReplaced(t *testing.T) {
	t.Run("plain", func(t *testing.T) {
		f := startFleet(t, 2)
		outlastSilence(t, []string{f.gateways[0].Address, f.gateways[1].Address})
	})
	t.Run("credentials", func(t *testing.T) {
		d := startDev(t, "--secure")
		d.serveGateway("")
		second := testport.Address(t)
		d.serve("btrlog kafka --id 1 --credentials k1 --listen " + second)
		admin := d.login("root", "--ops admin")
		admin.create("spread", 2)
		admin.awaitLeaders(2)
		d.run("btrlog cert issue --client shop --ops admin --out shop")
		outlastSilence(t, []string{d.Kafka, second}, kgo.DialTLSConfig(d.certified("shop")))
	})
}

// outlastSilence commits transactions that have one partition away from the coordinator. Each has
// a new client, so that only the gateways' own connections matter.
func outlastSilence(t *testing.T, gateways []string, options ...kgo.Opt) {
	var ports []int
	for _, address := range gateways {
		ports = append(ports, int(netip.MustParseAddrPort(address).Port()))
	}
	options = append(options, kgo.TransactionalID("job"), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.DefaultProduceTopic("spread"))

	firewall.Outlast(t, ports, func(ctx context.Context) error {
		client := newClient(t, gateways[0], options...)
		defer client.Close()
		if err := client.BeginTransaction(); err != nil {
			return err
		}
		err := client.ProduceSync(ctx, &kgo.Record{Partition: 0}, &kgo.Record{Partition: 1}).FirstErr()
		return errors.Join(err, client.EndTransaction(ctx, kgo.TryCommit))
	})
}

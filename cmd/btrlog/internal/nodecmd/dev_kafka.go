package nodecmd

import (
	"cmp"
	"context"
	"fmt"
	"net"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/cli/ca"
	"github.com/btrlog/btrlog/internal/network/hostnet"
	"github.com/btrlog/btrlog/internal/node"
)

// Gateway runs a gateway for Kafka's clients until ctx ends. It calls ready with its address.
type Gateway func(
	ctx context.Context, to btrlog.Config, listen, advertise string, insecure bool, nodes int,
	ready func(address string),
) error

type devKafka struct {
	run             Gateway
	wanted          bool
	listen, address string
	keys            *btrlog.KeyRing // may be nil
}

// loadKeys reads the user's setting key-file, as 'btrlog kafka' would.
func (k *devKafka) loadKeys(cmd *cobra.Command) (err error) {
	if k.wanted {
		k.keys, err = cli.BorrowKeys(cmd)
	}
	return err
}

// startKafka waits until the gateway serves. Call stop before the nodes are closed.
func (o *devFlags) startKafka(ctx context.Context, base node.Config, failed chan<- error) (stop func(), err error) {
	if !o.kafka.wanted {
		return func() {}, nil
	}
	to := btrlog.Config{Store: base.Store, Keys: o.kafka.keys, Logger: base.Logger.With("gateway", 0)}
	host, _, _ := net.SplitHostPort(o.kafka.listen)
	advertise := cli.OrElse(isWildcard(host), o.outer.host, "")
	if o.secure {
		to.Credentials.Dir = o.authority().Path(ca.ClientsDir, "kafka")
		request := auth.Request{Subject: "kafka", Grant: auth.Grant{Ops: auth.GatewayOps},
			Hosts: []string{cmp.Or(advertise, host), "localhost"},
			Life:  ca.DefaultCertLife}
		if _, err := o.authority().Issue(to.Credentials.Dir, request); err != nil {
			return nil, err
		}
	}
	ctx, cancel := context.WithCancel(hostnet.WithShortcuts(ctx, base.Shortcuts))
	ready := make(chan string, 1)
	ended := make(chan error, 1)
	go func() {
		defer cancel()
		err := o.kafka.run(ctx, to, o.kafka.listen, advertise, o.insecure, o.nodes,
			func(address string) { ready <- address })
		ended <- err
		if ctx.Err() == nil {
			failed <- err
		}
	}()
	select {
	case o.kafka.address = <-ready:
		return func() {
			cancel()
			<-ended
		}, nil
	case err := <-ended:
		return func() {}, err
	}
}

func (k *devKafka) advice(secure bool) string {
	if k.address == "" {
		return ""
	}
	return fmt.Sprintf("In Kafka's clients%s:\n  bootstrap.servers=%s\n",
		cli.OrElse(secure, ", with TLS and a user from 'btrlog kafka user add'", ""), k.address)
}

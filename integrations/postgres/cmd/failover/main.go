// Command failover fails PostgreSQL over under load. It then asks the new primary for every commit
// that a client saw acknowledged.
//
//	make demo-pg-failover                                 with Patroni and etcd
//	make demo-pg-failover FAILOVER='-rounds 50 -seed 7'   random faults, without Patroni
//
// The last line begins with "demo-pg-failover: ok" or "demo-pg-failover: failed". A failure exits
// with code 1.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/btrlog/btrlog/integrations/postgres/internal/drill"
	"github.com/btrlog/btrlog/integrations/postgres/internal/pgtest"
	"github.com/btrlog/btrlog/internal/testkit/violation"
)

const ledgerClients = 4

type demo struct {
	dir, patroni, etcd, kit string
	rounds                  int
	seed                    uint64
	all                     bool

	began     time.Time
	site      *drill.Site
	ledger    drill.Clients
	failovers int
}

func main() {
	d := &demo{began: time.Now(), ledger: drill.Clients{Pause: 2 * time.Millisecond}}
	flag.StringVar(&d.dir, "dir", "/var/tmp", "where to put all files; the server's user must be able to reach it")
	flag.StringVar(&d.patroni, "patroni", "patroni", "the program of Patroni 4")
	flag.StringVar(&d.etcd, "etcd", "etcd", "the program of etcd")
	flag.StringVar(&d.kit, "kit", "deploy/patroni/patroni.yml", "Patroni's configuration")
	flag.BoolVar(&d.all, "all", false,
		"also try a switchover, promotions under a pause, a standby cluster and a bootstrap from the log")
	flag.IntVar(&d.rounds, "rounds", 0, "number of failovers with random faults, in place of Patroni")
	flag.Uint64Var(&d.seed, "seed", 1, "seed for the faults of -rounds and their timing")
	flag.Parse()
	if flag.NArg() > 0 || d.rounds < 0 {
		flag.Usage()
		os.Exit(2)
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	err := d.run(ctx)
	pgtest.Cleanup()
	if err != nil {
		fmt.Fprintln(os.Stderr, "demo-pg-failover: failed:", err)
		os.Exit(1)
	}
	fmt.Printf("demo-pg-failover: ok acknowledged=%d lost=0 failovers=%d seconds=%.0f\n",
		d.ledger.Acknowledged(), d.failovers, time.Since(d.began).Seconds())
}

func (d *demo) run(ctx context.Context) (err error) {
	machine, err := drill.Describe(ctx, d.dir)
	if err != nil {
		return err
	}
	fmt.Println(machine)
	if d.site, err = drill.StartNodes(ctx, d.dir); err != nil {
		return err
	}
	defer func() { err = d.site.Close(err) }()
	if d.rounds > 0 {
		return d.runRounds(ctx)
	}
	return d.runPatroni(ctx)
}

// checkLedger fails if the server lacks an acknowledged commit. Stop the clients first.
func (d *demo) checkLedger(ctx context.Context, server *pgtest.Server) error {
	lost, err := d.ledger.Lost(ctx, server)
	if err == nil && lost > 0 {
		err = violation.Errorf("acknowledged=%d lost=%d", d.ledger.Acknowledged(), lost)
	}
	return err
}

func (d *demo) say(format string, args ...any) {
	fmt.Printf("%6.1f s  %s\n", time.Since(d.began).Seconds(), fmt.Sprintf(format, args...))
}

// inOrder stops at the first step that fails.
func inOrder(steps ...func() error) error {
	for _, step := range steps {
		if err := step(); err != nil {
			return err
		}
	}
	return nil
}

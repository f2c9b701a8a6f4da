// Bank is a database whose workers have a log each, with group commit and a standby. It is built on
// the sets of package own. docs/OWNERS.md explains it; this file only gives it an HTTP interface.
//
//	btrlog dev                # in another terminal
//	go run ./examples/bank    # in a third one, too, with -listen 127.0.0.1:8081
//	curl -X POST '127.0.0.1:8080/?from=mint&to=ann&amount=5'
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"net"
	"net/http"
	"os"
	"os/signal"
	"regexp"
	"strconv"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/hostguard"
	"github.com/btrlog/btrlog/own"
)

var accountName = regexp.MustCompile(`^[a-z0-9]{1,64}$`)

func main() {
	node := flag.String("node", "127.0.0.1:4460", "the address of a log node")
	name := flag.String("set", "bank", "the name of the set")
	listen := flag.String("listen", "127.0.0.1:8080", "the address for HTTP")
	keyFile := flag.String("key-file", "", "the key ring, if the set is encrypted")
	flag.Parse()
	if err := run(*node, *name, *listen, *keyFile); err != nil {
		log.Fatal(err)
	}
}

func run(node, name, listen, keyFile string) (err error) {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	cfg := btrlog.Config{Nodes: []string{node}}
	if keyFile != "" {
		if cfg.Keys, err = btrlog.LoadKeyRing(keyFile); err != nil {
			return err
		}
	}
	client, err := btrlog.Connect(ctx, cfg)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, client.Close()) }()
	listener, err := net.Listen("tcp", listen)
	if err != nil {
		return err
	}
	b := newBank()
	server := &http.Server{Handler: hostguard.For(listener, listen).Wrap(routes(b)), ReadTimeout: time.Minute}
	go func() { log.Print(server.Serve(listener)) }()
	log.Printf("listening on %s", listener.Addr())
	return b.run(ctx, client, name, own.DefaultTakeoverAfter)
}

func routes(b *bank) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("POST /{$}", func(w http.ResponseWriter, r *http.Request) {
		query := r.URL.Query()
		from, to := query.Get("from"), query.Get("to")
		amount, err := strconv.ParseInt(query.Get("amount"), 10, 32)
		if err != nil || amount < 0 || !accountName.MatchString(from) || !accountName.MatchString(to) {
			http.Error(w, "give from and to in lower-case letters or digits, and a whole amount", http.StatusBadRequest)
			return
		}
		balance, err := b.transfer(from, to, amount)
		switch {
		case errors.Is(err, errNoFunds):
			http.Error(w, err.Error(), http.StatusConflict)
		case err != nil:
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
		default:
			_, _ = fmt.Fprintln(w, balance) // the transfer stands, even if its client has gone
		}
	})
	return mux
}

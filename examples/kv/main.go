// Kv is a key-value store with a standby, checkpoints and trims, built on package own. It survives
// a restore of its cluster. docs/OWNERS.md explains it; this file only gives it an HTTP interface.
//
//	btrlog dev              # in another terminal
//	go run ./examples/kv    # in a third one, too, with -listen 127.0.0.1:8081
//	curl -X PUT -d green 127.0.0.1:8080/tea
//	curl 127.0.0.1:8080/
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"os/signal"
	"time"
	"unicode/utf8"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/hostguard"
	"github.com/btrlog/btrlog/own"
)

const maxValueBytes = 4 << 10

func main() {
	node := flag.String("node", "127.0.0.1:4460", "the address of a log node")
	name := flag.String("log", "kv", "the name of the log")
	listen := flag.String("listen", "127.0.0.1:8080", "the address for HTTP")
	flag.Parse()
	if err := run(*node, *name, *listen); err != nil {
		log.Fatal(err)
	}
}

func run(node, name, listen string) (err error) {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	client, err := btrlog.Connect(ctx, btrlog.Config{Nodes: []string{node}})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, client.Close()) }()
	listener, err := net.Listen("tcp", listen)
	if err != nil {
		return err
	}
	s := new(store)
	server := &http.Server{Handler: hostguard.For(listener, listen).Wrap(routes(s)), ReadTimeout: time.Minute}
	go func() { log.Print(server.Serve(listener)) }()
	log.Printf("listening on %s", listener.Addr())
	return s.run(ctx, client, name, own.DefaultTakeoverAfter)
}

func routes(s *store) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /{$}", func(w http.ResponseWriter, _ *http.Request) {
		values, err := s.all()
		if err == nil {
			err = json.NewEncoder(w).Encode(values)
		}
		report(w, err)
	})
	mux.HandleFunc("PUT /{key}", func(w http.ResponseWriter, r *http.Request) {
		key := r.PathValue("key")
		value, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxValueBytes))
		if err != nil || !utf8.Valid(value) || !utf8.ValidString(key) { // JSON would change other bytes
			http.Error(w, "keys and values are text, and a value has at most 4 KiB", http.StatusBadRequest)
			return
		}
		report(w, s.put(r.Context(), key, string(value)))
	})
	mux.HandleFunc("POST /checkpoint", func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), 2*time.Minute)
		defer cancel()
		report(w, s.checkpoint(ctx))
	})
	return mux
}

func report(w http.ResponseWriter, err error) {
	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
	}
}

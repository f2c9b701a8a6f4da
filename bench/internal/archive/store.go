package archive

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/btrlog/btrlog/bench/cluster"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/objstore/httpstore"
	"github.com/btrlog/btrlog/objstore/localdir"
)

// countsPath is the URL path that returns the request counts so far.
const countsPath = "/bench/counts"

// counts contains the number of attempted requests by kind, such as "node PUT arch".
type counts map[string]int

func (c counts) since(old counts) counts {
	out := counts{}
	for k, n := range c {
		if n -= old[k]; n != 0 {
			out[k] = n
		}
	}
	return out
}

// sum adds up the counts whose keys begin with prefix.
func (c counts) sum(prefix string) (n int) {
	for k, v := range c {
		if strings.HasPrefix(k, prefix) {
			n += v
		}
	}
	return n
}

// front lists the store's addresses for nodes and clients, with and without the shaped link.
type front struct {
	Node, Client, ShapedNode, ShapedClient string
}

// storeProcess serves a store and counts its requests until standard input closes. The store is a
// directory ("dir:<path>"), another server ("http://…") or a synthetic log ("made:<bytes>"). A
// separate process keeps its memory and CPU time out of the results.
func storeProcess(what string, rtt time.Duration, rate float64) error {
	var inner http.Handler
	kind, rest, _ := strings.Cut(what, ":")
	switch kind {
	case "dir":
		s, err := localdir.Open(rest, localdir.Options{})
		if err != nil {
			return err
		}
		inner = httpstore.Handler(s, "", httpstore.HandlerOptions{})
	case "made":
		s, err := newMade(rest)
		if err != nil {
			return err
		}
		inner = httpstore.Handler(s, "", httpstore.HandlerOptions{})
	default:
		var err error
		if inner, err = cluster.Proxy(what); err != nil {
			return err
		}
	}
	var mu sync.Mutex
	c := counts{}
	serve := func(who string, l *link) (string, error) {
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			return "", err
		}
		srv := &http.Server{
			Protocols: new(http.Protocols),
			Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				mu.Lock()
				if r.URL.Path == countsPath {
					body, _ := json.Marshal(c) // a map of strings and numbers
					mu.Unlock()
					_, _ = w.Write(body)
					return
				}
				c[who+" "+describe(r)]++
				mu.Unlock()
				inner.ServeHTTP(w, r)
			}),
		}
		srv.Protocols.SetHTTP1(true)
		srv.Protocols.SetUnencryptedHTTP2(true)
		go srv.Serve(shaped{listener, l})
		return "http://" + listener.Addr().String(), nil
	}
	wire := newLink(rtt, rate)
	var f front
	var errs [4]error
	f.Node, errs[0] = serve("node", nil)
	f.Client, errs[1] = serve("client", nil)
	f.ShapedNode, errs[2] = serve("node", wire)
	f.ShapedClient, errs[3] = serve("client", wire)
	if err := errors.Join(errs[:]...); err != nil {
		return err
	}
	if err := json.NewEncoder(os.Stdout).Encode(f); err != nil {
		return err
	}
	_, err := io.Copy(io.Discard, os.Stdin)
	return err
}

// describe names a request by method, condition and the first part of its key.
func describe(r *http.Request) string {
	path := r.URL.EscapedPath()
	key, ok := strings.CutPrefix(path, httpstore.Path)
	if !ok {
		key, _ = strings.CutPrefix(path, "/"+cluster.Bucket+"/")
	}
	if text, err := url.PathUnescape(key); err == nil {
		key = text
	}
	class, _, _ := strings.Cut(strings.TrimPrefix(key, "/"), "/")
	if class == "" || class == cluster.Bucket || r.URL.Query().Has("list-type") {
		class = "list"
	}
	return fmt.Sprintf("%s %s", r.Method, class)
}

var _ objstore.Store = (*made)(nil)

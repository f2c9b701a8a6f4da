// Command client is the client process of the benchmark "release". It imports only the public API,
// so that it compiles against the last release too. Its argument is a node's address. It answers
// each line of JSON on its standard input with one of its own.
package main

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"io"
	"log"
	"os"
	"slices"
	"time"

	"github.com/btrlog/btrlog"
)

// block asks for some work. By default, that is appends for the given time, which go as fast as
// they may if InFlight sets no limit. The other tasks are these:
//
//	append   appends so many Records, and times only all of them together
//	archive  waits until the archive has all records
//	scan     reads the newest Records again and again, for the given time
type block struct {
	Task                     string
	Bytes, InFlight, Records int
	Length                   time.Duration
}

type outcome struct {
	Records   int
	Took, P50 time.Duration // P50 is the median time between two appends
}

func main() {
	if err := serve(context.Background(), os.Args[1]); err != nil {
		log.Fatal(err)
	}
}

func serve(ctx context.Context, node string) error {
	c, err := btrlog.Connect(ctx, btrlog.Config{Nodes: []string{node}})
	if err != nil {
		return err
	}
	if _, err := c.Create(ctx, "log", btrlog.LogOptions{}); err != nil {
		return err
	}
	w, err := c.OpenWriter(ctx, "log", btrlog.WriterOptions{})
	if err != nil {
		return err
	}
	in, out := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	for {
		var b block
		if err := in.Decode(&b); err == io.EOF {
			return c.Close()
		} else if err != nil {
			return err
		}
		var o outcome
		switch b.Task {
		case "append":
			o, err = b.append(ctx, w)
		case "archive":
			err = w.Archive(ctx, w.Committed())
		case "scan":
			o, err = b.scan(ctx, c, w.Committed())
		default:
			o, err = b.run(ctx, w)
		}
		if err == nil {
			err = out.Encode(o)
		}
		if err != nil {
			return err
		}
	}
}

var gaps []time.Duration // kept, so that only the first block touches new memory

func (b block) run(ctx context.Context, w *btrlog.Writer) (o outcome, err error) {
	record := make([]byte, b.Bytes)
	_, _ = rand.Read(record) // never fails
	gaps = gaps[:0]
	var last btrlog.LSN
	for began := time.Now(); o.Took < b.Length; o.Records++ {
		if last, err = w.Append(ctx, record); err != nil {
			return o, err
		}
		if b.InFlight > 0 && o.Records+1 >= b.InFlight {
			if err := w.Sync(ctx, last+1-btrlog.LSN(b.InFlight)); err != nil {
				return o, err
			}
		}
		took := time.Since(began)
		gaps = append(gaps, took-o.Took)
		o.Took = took
	}
	ending := time.Now()
	err = w.Sync(ctx, last)
	o.Took += time.Since(ending)
	slices.Sort(gaps)
	o.P50 = gaps[len(gaps)/2]
	return o, err
}

func (b block) append(ctx context.Context, w *btrlog.Writer) (o outcome, err error) {
	record := make([]byte, b.Bytes)
	_, _ = rand.Read(record) // never fails
	began := time.Now()
	var last btrlog.LSN
	for range b.Records {
		if last, err = w.Append(ctx, record); err != nil {
			return o, err
		}
	}
	err = w.Sync(ctx, last)
	return outcome{Records: b.Records, Took: time.Since(began)}, err
}

func (b block) scan(ctx context.Context, c *btrlog.Client, last btrlog.LSN) (o outcome, _ error) {
	for began := time.Now(); o.Took < b.Length; o.Took = time.Since(began) {
		r, err := c.OpenReader(ctx, "log")
		if err != nil {
			return o, err
		}
		for _, err := range r.Scan(ctx, last+1-btrlog.LSN(b.Records), last) {
			if err != nil {
				return o, err
			}
			o.Records++
		}
	}
	return o, nil
}

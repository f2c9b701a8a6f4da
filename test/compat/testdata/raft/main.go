// This program writes or reads a Raft store; see handOver. It closes the store only in even rounds.
package main

import (
	"bytes"
	"fmt"
	"log"
	"os"
	"reflect"
	"strconv"
	"time"

	"github.com/hashicorp/raft"

	raftlst "github.com/btrlog/btrlog/integrations/raft"
)

// The first round compacts the entries below first. Each round leaves perRound entries and a vote.
const first, perRound = 101, 600

func main() {
	var options raftlst.Options
	// The releases before 0.7.0 lack that field, and create a missing store anyway.
	if create := reflect.ValueOf(&options).Elem().FieldByName("Create"); create.IsValid() {
		create.SetBool(os.Args[len(os.Args)-1] == "0")
	}
	store, err := raftlst.Open("raft", options)
	must(err)
	if os.Args[1] == "read" {
		read(store)
		must(store.Close())
		return
	}
	round, err := strconv.ParseUint(os.Args[2], 10, 64)
	must(err)
	from := first + round*perRound
	to := from + perRound
	if round == 0 {
		must(store.StoreLogs(entries(1, first, 1)))
	}
	must(store.StoreLogs(entries(from, from+50, 99))) // a deposed leader's
	must(store.DeleteRange(from, from+49))
	for at := from; at < to; at += 50 {
		batch := entries(at, at+50, round+1)
		must(store.StoreLogs(batch))
		for _, e := range batch {
			show(e)
		}
	}
	if round == 0 {
		must(store.DeleteRange(1, first-1))
	}
	must(store.SetUint64(fmt.Append(nil, "term", round), round+1))
	must(store.Set(fmt.Append(nil, "vote", round), fmt.Append(nil, "server", round)))
	fmt.Printf("term %d vote server%d\n", round+1, round)
	if round%2 == 0 {
		must(store.Close())
	}
}

func entries(from, to, term uint64) (all []*raft.Log) {
	for i := from; i < to; i++ {
		all = append(all, &raft.Log{Index: i, Term: term, Type: raft.LogType(i % 6),
			Data: bytes.Repeat([]byte{byte(i), 0}, int(i*i%3000)), Extensions: []byte("extension")[:i%10],
			AppendedAt: time.Unix(int64(1e9+i), int64(i))})
	}
	return all
}

func show(e *raft.Log) {
	fmt.Printf("%d %d %d %x %x %d\n", e.Index, e.Term, e.Type, e.Data, e.Extensions, e.AppendedAt.UnixNano())
}

func read(store *raftlst.Store) {
	from, err := store.FirstIndex()
	must(err)
	to, err := store.LastIndex()
	must(err)
	for i := from; i <= to; i++ {
		var e raft.Log
		must(store.GetLog(i, &e))
		show(&e)
		if (i+1-first)%perRound == 0 {
			round := (i - first) / perRound
			term, err := store.GetUint64(fmt.Append(nil, "term", round))
			must(err)
			vote, err := store.Get(fmt.Append(nil, "vote", round))
			must(err)
			fmt.Printf("term %d vote %s\n", term, vote)
		}
	}
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

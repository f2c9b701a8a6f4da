package test

import (
	"encoding/json"
	"flag"
	"os"
	"path"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/objstore"
)

var rewrite = flag.Bool("rewrite", false, "write the golden file")

const golden = "testdata/format-1.json"

type storedLog struct {
	Name      string
	Records   [][]byte          `json:",omitempty"`
	Positions []btrlog.Position `json:",omitempty"`
	Chunks    map[string][]byte `json:",omitempty"`
}

func (l *local) writeGolden() {
	ctx := l.t.Context()
	client := l.nodes.Client()
	l.create("t", 1, "cleanup.policy=compact", "delete.retention.ms=9223372036854775807", eager)
	cluster.Must(l.t, client.SetHold(ctx, l.logOf("t"), btrlog.Hold{Name: "golden", From: 1}))
	l.produce("t", from(9, 0, "a=1", "b=", "a=2"))
	wait.For(l.t, "a compaction", func() bool { return len(l.readAll("t")) == 2 })
	l.produce("t", batchOf("c=3"))
	l.commit(commit("g", "t", 2, "note"))
	l.ask(assign("g", l.ask(join("g", "")).(*kmsg.JoinGroupResponse).MemberID, 1))
	l.stop()
	var all []storedLog
	for log, err := range client.Logs(ctx, "") {
		s := storedLog{Name: must(log, err).Name, Chunks: map[string][]byte{}}
		for r, err := range l.nodes.Reader(client, s.Name).Scan(ctx, 0, 0) {
			s.Records = append(s.Records, append([]byte{}, must(r, err).Data...))
			if log.Options.Positions {
				s.Positions = append(s.Positions, r.Position)
			}
		}
		for chunk, err := range objstore.All(ctx, l.nodes.Store, "kafka/"+log.ID.String()) {
			data, _, err := objstore.ReadAll(ctx, l.nodes.Store, must(chunk, err).Key, 1<<20)
			s.Chunks[path.Base(chunk.Key)] = must(data, err)
		}
		all = append(all, s)
	}
	cluster.Must(l.t, os.WriteFile(golden, append(must(json.MarshalIndent(all, "", " ")), '\n'), 0o644))
}

func TestTheStoredFormatOpens(t *testing.T) {
	l := startLocal(t)
	ctx := t.Context()
	if *rewrite {
		l.writeGolden()
	}
	l.stop()
	l.nodes = cluster.New(t, cluster.Three...)
	client := l.nodes.Client()
	all := []storedLog{}
	cluster.Must(t, json.Unmarshal(must(os.ReadFile(golden)), &all))
	for _, s := range all {
		id := l.nodes.Create(client, s.Name, btrlog.LogOptions{Positions: s.Positions != nil}).ID
		w := l.nodes.Writer(client, s.Name)
		for i, r := range s.Records {
			if s.Positions == nil {
				must(w.Append(ctx, r))
			} else {
				must(w.AppendAt(ctx, s.Positions[i], r))
			}
		}
		for name, data := range s.Chunks {
			must(l.nodes.Store.Put(ctx, "kafka/"+id.String()+"/"+name, data, nil, objstore.IfAbsent()))
		}
		cluster.Must(t, w.Close(ctx))
	}
	l.restart()
	equal(t, "the offset of a batch that is repeated", l.produce("t", from(9, 0, "a=1", "b=", "a=2")), 0)
	equal(t, "the stored records", l.readAll("t"), []record{
		{offset: 1, key: "b"},
		{offset: 2, key: "a", value: "2"},
		{offset: 3, key: "c", value: "3"},
	})
	equal(t, "the stored offset of the group", l.committed("g", "t").Offset, 2)
	equal(t, "the stored members of the group", l.members(), 1)
}

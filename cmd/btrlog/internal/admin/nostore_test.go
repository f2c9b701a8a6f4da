package admin

import (
	"reflect"
	"testing"

	"github.com/btrlog/btrlog/internal/meta"
)

// The store fails before the first node to answer has learned of n2.
func TestOutageHasTheNodesThatAnyNodeKnows(t *testing.T) {
	want := []meta.NodeRecord{{ID: "n1"}, {ID: "n2"}, {ID: "n3"}}
	var all *Outage
	for _, o := range []*Outage{nil, {Nodes: []meta.NodeRecord{want[0], want[2]}}, nil, {Nodes: want[:2]}} {
		all = all.join(o)
	}
	if !reflect.DeepEqual(all.Nodes, want) {
		t.Errorf("got %+v", all.Nodes)
	}
}

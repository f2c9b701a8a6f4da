package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
)

func TestStretchesRepeatRanges(t *testing.T) {
	var out bytes.Buffer
	var got map[string]json.RawMessage
	if err := printJSON(&out, archivedLog{Log: "a", Ranges: []archivedRange{{First: 1, Last: 9}}}); err != nil {
		t.Fatal(err)
	}
	if err := json.Unmarshal(out.Bytes(), &got); err != nil || got["log"] == nil || got["ranges"] == nil ||
		!bytes.Equal(got["ranges"], got["stretches"]) {
		t.Errorf("%s, %v", &out, err)
	}
}

// The replies are those of the two builds of release 0.1.0, cut down to what tells them apart.
func TestStatusNamesNodeOfWireVersion1(t *testing.T) {
	var nodes []btrlog.NodeInfo
	for i, more := range []string{"", `"listing_lag_ms": 0,`} {
		name := fmt.Sprint("wire", i+1)
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			_, _ = fmt.Fprintf(w, `{"node": %q, "incarnation": "0000000000000001", %s "ready": "ready"}`, name, more)
		}))
		defer server.Close()
		nodes = append(nodes, btrlog.NodeInfo{Name: name, Incarnation: 1, HTTP: server.Listener.Addr().String()})
	}
	var rep clusterReport
	var out strings.Builder
	if err := rep.ask(t.Context(), new(login), nodes, time.Minute); err != nil || rep.print(&out, false) != nil {
		t.Fatal(err)
	}
	if !strings.Contains(out.String(), "wire1: it speaks wire version 1") || rep.Nodes[0].status != nil ||
		rep.Nodes[1].status == nil || rep.wrong() != "1 of 2 nodes unhealthy" {
		t.Errorf("%s\n%s", rep.wrong(), &out)
	}
}

// Only the deprecated options have no key of their own.
func TestEveryOptionHasAKey(t *testing.T) {
	for _, option := range reflect.VisibleFields(reflect.TypeFor[btrlog.LogOptions]()) {
		_, ok := reflect.TypeFor[optionKeys]().FieldByName(option.Name)
		if !ok && option.IsExported() && option.Name != "N" && option.Name != "Qw" {
			t.Errorf("optionKeys lacks %s", option.Name)
		}
	}
}

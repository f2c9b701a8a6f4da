package security_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/auth/audit"
	"github.com/btrlog/btrlog/internal/cluster/heal"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/objstore"
)

// manualTable returns the first two cells of each row of the table in SECURITY.md with that header.
func manualTable(t *testing.T, header string) map[string]string {
	text, err := os.ReadFile("../../docs/SECURITY.md")
	cluster.Must(t, err)
	_, table, found := strings.Cut(string(text), header+"\n|---|---|\n")
	if !found {
		t.Fatalf("SECURITY.md has no table %s", header)
	}
	table, _, _ = strings.Cut(table, "\n\n")
	rows := map[string]string{}
	for line := range strings.Lines(table) {
		cells := strings.Split(line, "|")
		rows[strings.TrimSpace(cells[1])] = strings.TrimSpace(cells[2])
	}
	return rows
}

// need is a cell of the table: sets of rights, of which a credential must have one in full.
type need []auth.Ops

func parseNeed(t *testing.T, cell string) (n need) {
	if cell == "nobody" {
		return nil
	}
	for either := range strings.SplitSeq(strings.ReplaceAll(cell, "`", ""), " or ") {
		ops, err := auth.ParseOps(strings.ReplaceAll(either, " and ", ","))
		cluster.Must(t, err)
		n = append(n, ops)
	}
	return n
}

// metBy follows the manual's words, and not the code of package auth.
func (n need) metBy(have auth.Ops) bool {
	if have&auth.Admin != 0 {
		have |= auth.AnyOnLog | auth.Monitor
	}
	if have&(auth.Append|auth.Trim) != 0 {
		have |= auth.Read
	}
	return slices.ContainsFunc(n, func(ops auth.Ops) bool { return have&ops == ops })
}

// probes returns each single right, the least sets that meet the need, and the largest that do not.
// A further right never takes anything away, so these decide all other sets.
func (n need) probes() []auth.Ops {
	singles := []auth.Ops{auth.Read, auth.Append, auth.Create, auth.Trim, auth.Delete, auth.Monitor}
	all := slices.Concat(singles, n, []auth.Ops{auth.Admin})
	for have := auth.Ops(1); have < auth.Admin; have++ {
		grows := func(op auth.Ops) bool { return have&op == 0 && !n.metBy(have|op) }
		if !n.metBy(have) && !slices.ContainsFunc(singles, grows) {
			all = append(all, have)
		}
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// holders keeps a client for each set of rights.
type holders struct {
	*cluster.Cluster
	usual, trusting map[auth.Ops]*btrlog.Client
}

// of returns two clients. The trusting one takes the nodes for its own object store, so it checks
// no right itself, and only the nodes can refuse it.
func (h *holders) of(ops auth.Ops) (usual, trusting *btrlog.Client) {
	if h.usual[ops] == nil {
		grant := auth.Grant{Tenant: "acme", Ops: ops}
		if ops&^auth.AnyOnLog != 0 {
			grant.Tenant = ""
		}
		dir := token(h.Cluster, "holder", grant)
		h.usual[ops] = h.Client(through(h.Cluster, dir))
		h.trusting[ops] = h.Client(func(cfg *btrlog.Config) {
			store, _ := h.usual[ops].ObjectStore()
			cfg.Store = withoutPacks{store}
			cfg.Credentials.Dir = dir
		})
	}
	return h.usual[ops], h.trusting[ops]
}

// withoutPacks lets the trusting client turn to the archive, as it does when a node is slow. It
// does not know that a tenant must ask for a view of the packs, and this cluster writes none.
type withoutPacks struct{ objstore.Store }

func (s withoutPacks) List(ctx context.Context, prefix, after string, limit int) (objstore.Page, error) {
	if strings.HasPrefix(prefix, archive.PackDir) {
		return objstore.Page{}, nil
	}
	return s.Store.List(ctx, prefix, after, limit)
}

func TestRightsAreThoseOfTheManual(t *testing.T) {
	t.Parallel()
	table := manualTable(t, "| request | needs |")
	if rows, known := slices.Sorted(maps.Keys(table)), slices.Sorted(maps.Keys(requests)); !slices.Equal(rows, known) {
		t.Fatalf("the manual has the requests\n%q, but the test has\n%q", rows, known)
	}
	c := cluster.NewSecure(t)
	h := &holders{Cluster: c, usual: map[auth.Ops]*btrlog.Client{}, trusting: map[auth.Ops]*btrlog.Client{}}
	admin, logs := c.Client(), 0
	for what, r := range requests {
		n := parseNeed(t, table[what])
		var s *scene // a refusal leaves it as it was, for the next probe
		try := func(ops auth.Ops, client *btrlog.Client) {
			if s == nil {
				logs++
				s = newScene(c, admin, fmt.Sprint("acme.", logs), r)
			}
			before := s.state()
			err := r.run(s, client, ops)
			switch denied := errors.Is(err, btrlog.ErrDenied) || errors.Is(err, objstore.ErrDenied); {
			case n.metBy(ops) && err != nil:
				t.Errorf("%s with %v: %v", what, ops, err)
			case n.metBy(ops):
			case !denied:
				t.Errorf("%s with %v: got %v, want a denial", what, ops, err)
			case !r.stepwise && !maps.Equal(s.state(), before):
				t.Errorf("%s with %v: the refusal has left a change", what, ops)
			}
			if !maps.Equal(s.state(), before) {
				s = nil
			}
		}
		for _, ops := range n.probes() {
			usual, trusting := h.of(ops)
			try(ops, trusting)
			if slices.Contains(n, ops) { // the client's own checks must ask for no more
				try(ops, usual)
			}
		}
	}
}

// 'btrlog audit --action' accepts audit.Actions.
func TestAuditActionsAreThoseOfTheManual(t *testing.T) {
	var listed []string
	for cell := range manualTable(t, "| action | meaning |") {
		listed = append(listed, strings.Split(strings.ReplaceAll(cell, "`", ""), ", ")...)
	}
	slices.Sort(listed)
	if known := slices.Sorted(slices.Values(audit.Actions)); !slices.Equal(listed, known) {
		t.Errorf("the manual has the actions\n%q, but the nodes have\n%q", listed, known)
	}
	for _, verb := range []heal.Verb{heal.Drain, heal.Undrain, heal.Replace, heal.Retire, heal.Rebalance, heal.Cancel} {
		if !slices.Contains(audit.Actions, string(verb)) {
			t.Errorf("the healer's verb %s is no action", verb)
		}
	}
}

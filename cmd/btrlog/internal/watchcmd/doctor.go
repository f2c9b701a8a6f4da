package watchcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/url"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/release"
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/cli/admin"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/ops/doctor"
	"github.com/btrlog/btrlog/objstore"
)

const doctorLong = `Check this host, a data directory, the object store and every node of the cluster. Each
finding says what was measured, what is wrong, and how to fix it. What is wrong comes
first, beginning with the findings of 'btrlog cluster status'. The passed checks, the notes
that suggest nothing, and the table of round trips appear only with --all or --json.

Before a node is installed, give --dir, --store or both. With --dir alone, the command
contacts no cluster. It is safe beside a running node: it opens none of the node's files.
In a cluster, each node also examines its own host and its paths to the other nodes. On a
secure cluster, you need the monitor operation, and admin to test the store through a node.

A finding has one of five severities:
  problem    records can be lost, or the cluster cannot work; the exit code is 9
  warning    a risk or a slowdown that you may decide to accept
  unchecked  the command could not find out
  note       needs no action
  ok         the check found nothing wrong

Each check ends after --timeout. docs/MONITORING.md describes the checks and their limits.`

// exitDiagnosed is the exit code of a doctor that has found a problem, as in 'btrlog pg doctor'.
const exitDiagnosed = 9

// examination holds the flags that 'doctor' and 'debug bundle' share, and what they select.
type examination struct {
	cli.Connection
	dir string
	cmd *cobra.Command // set by open

	store   *doctor.Store // nil if there is none, or it cannot be opened
	targets []doctor.Target
	release func() // closes the store

	mu       sync.Mutex
	findings []doctor.Finding
	paths    []doctor.Path
}

// diagnosis is the result of 'btrlog doctor' and its JSON output.
type diagnosis struct {
	Problems int64            `json:"problems"`
	Warnings int64            `json:"warnings"`
	Findings []doctor.Finding `json:"findings"`
	Paths    []doctor.Path    `json:"paths"`
}

func (e *examination) flags(cmd *cobra.Command) {
	e.Connection.Flags(cmd)
	cmd.Flags().StringVar(&e.dir, "dir", "",
		"a data `directory` on this host to examine; it need not exist yet (default: the setting node.dir, if set)")
}

// DoctorCommand returns the command 'btrlog doctor'.
func DoctorCommand() *cobra.Command {
	var e examination
	var all, asJSON bool
	cmd := &cobra.Command{
		Use:         "doctor",
		Annotations: cli.Traits(cli.WarnsOfKeys),
		Short:       "Check the clocks, disks, network and object store",
		Long:        doctorLong,
		Example: `  btrlog doctor --dir /var/lib/btrlog --store s3://my-bucket/btrlog    # before the first start
  btrlog doctor --nodes 10.0.0.1:4460
  btrlog doctor --json | jq '.findings[] | select(.severity == "problem")'`,
		Args: cli.NoArgs,
	}
	e.flags(cmd)
	cmd.Flags().BoolVar(&all, "all", false, "also show what needs no attention, such as the passed checks")
	cli.JSONFlag(cmd, &asJSON, "one JSON object")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		ctx := cmd.Context()
		if err := e.open(ctx, cmd); err != nil {
			return err
		}
		defer e.release()
		d := e.diagnose(ctx)
		err := cli.Interrupted(ctx, ctx.Err())
		if err == nil && asJSON {
			err = cli.PrintJSON(cmd.OutOrStdout(), d)
		} else if err == nil {
			err = d.print(cmd.OutOrStdout(), all)
		}
		if err == nil && d.Problems > 0 {
			return &cli.ExitError{Code: exitDiagnosed}
		}
		return err
	}
	return cmd
}

func (e *examination) add(findings ...doctor.Finding) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.findings = append(e.findings, findings...)
}

// open finds the store and the nodes. It fails only for an invalid command line; anything else is a
// finding. After success, the caller calls e.release.
func (e *examination) open(ctx context.Context, cmd *cobra.Command) error {
	cfg, err := e.Config(cmd)
	if err != nil {
		return err
	}
	e.cmd, e.release = cmd, func() {}
	if e.dir == "" {
		c, err := cli.ReadConfig(cmd.Flag(cli.ConfigName).Value.String())
		if err != nil {
			return err
		}
		if e.dir, err = cli.SettlePath("dir", c.Reading("node.dir", "")); err != nil {
			return err
		}
	} else if e.Connection.Store == "" && len(e.Nodes) == 0 {
		e.add(doctor.Found(doctor.Unchecked, "cluster", "no object store and no node was examined").
			WithFix("give --store or --nodes"))
		return nil
	}
	// A hung file system ignores the context, so the search runs on a goroutine that can be left.
	done := make(chan *clusterSearch, 1)
	go func() {
		ctx, cancel := context.WithTimeout(ctx, 2*e.Timeout) // the client has the better message
		defer cancel()
		s := &clusterSearch{release: func() {}}
		s.err = s.run(ctx, cfg, e.dir)
		done <- s
	}()
	select {
	case s := <-done:
		e.store, e.targets, e.release, err = s.store, s.targets, s.release, s.err
		e.add(s.findings...)
	case <-ctx.Done():
		return cli.Interrupted(ctx, ctx.Err())
	case <-time.After(2*e.Timeout + time.Second):
		err = fmt.Errorf("no answer from the object store within %v", 2*e.Timeout)
	}
	if err != nil {
		e.add(doctor.Found(doctor.Problem, "cluster", "cannot list the nodes: %s", cli.Message(err)).WithFix("%s",
			cmp.Or(cli.AdviceOnAccess(cmd, err),
				"check --store or --nodes, and that the store and the nodes are running")))
		e.targets = nil
		for _, address := range cfg.Nodes { // they may answer although their store does not
			e.targets = append(e.targets, doctor.Target{Name: address, UDP: address, HTTP: address})
		}
	}
	return nil
}

// clusterSearch opens the store and lists the nodes. It creates neither a store nor a cluster.
type clusterSearch struct {
	store    *doctor.Store
	targets  []doctor.Target
	findings []doctor.Finding
	release  func()
	err      error
}

func (s *clusterSearch) run(ctx context.Context, cfg btrlog.Config, dir string) error {
	if cfg.StoreURL == "" {
		client, err := btrlog.Connect(ctx, cfg)
		if err != nil {
			return err
		}
		store, prefix := client.ObjectStore()
		s.store = &doctor.Store{Store: store, Root: strings.TrimSuffix(prefix, "/"), Proxied: true}
		s.release = func() { client.Close() }
	} else if err := s.openStore(ctx, cfg); err != nil {
		return err
	}
	catalog, err := meta.New(s.store.Store,
		meta.Config{Root: s.store.Root, Now: time.Now, Random: cli.Random64, Sleep: retry.Sleep, Ahead: 16})
	if err != nil {
		return err
	}
	if _, err := catalog.LoadCluster(ctx); errors.Is(err, meta.ErrNotFound) {
		s.findings = append(s.findings, judgeEmptyStore(s.store.Root, dir))
		return nil
	} else if err != nil {
		return err
	}
	for n, err := range catalog.Nodes(ctx) {
		switch r := n.Record; {
		case err != nil && r.ID == "":
			return err
		case err != nil:
			s.findings = append(s.findings, doctor.Found(doctor.Problem, "cluster", "%v", err).On(string(r.ID)).
				WithFix("check the node's record in the object store"))
		case r.State != meta.Retired:
			s.targets = append(s.targets,
				doctor.Target{Name: string(r.ID), Zone: r.Zone, UDP: r.UDP, HTTP: cmp.Or(r.HTTP, r.UDP)})
		}
	}
	s.findings = append(s.findings, suggestMarks(ctx, catalog)...)
	return nil
}

// judgeEmptyStore judges a store without a cluster. That is normal before the first start, but an
// emptied store looks the same. Only a data directory that a node has used tells them apart.
func judgeEmptyStore(root, dir string) doctor.Finding {
	const fix = "check --store and --root; if the store was emptied, start no node on it, " +
		"and follow docs/runbooks/bucket-lost.md"
	if dir != "" && node.Claimed(dir) {
		return doctor.Found(doctor.Problem, "cluster",
			"the store holds no cluster at root %q, although %s belongs to a node", root, dir).WithFix(fix)
	}
	return doctor.Found(doctor.Unchecked, "cluster", "the store holds no cluster at root %q, so no node was "+
		"examined; that is normal before the first node starts", root).WithFix("if you expected a cluster, " + fix)
}

// openStore opens the store of the URL. Opening a local directory would create a store in it, so a
// temporary store on the same file system stands in for one that does not exist yet.
func (s *clusterSearch) openStore(ctx context.Context, cfg btrlog.Config) error {
	var store objstore.Store
	u, err := url.Parse(cfg.StoreURL)
	temporary := err == nil && cli.CheckStoreExists(cfg.StoreURL) != nil
	if temporary {
		var parent, temp string
		if parent, err = doctor.Existing(u.Path); err == nil {
			temp, err = os.MkdirTemp(parent, ".btrlog-doctor-")
		}
		if err != nil {
			return err
		}
		s.release = func() { os.RemoveAll(temp) }
		s.findings = append(s.findings, doctor.Found(doctor.Note, "cluster",
			"there is no store in %s yet, so a temporary one in %s is tested", u.Path, parent))
		cfg.StoreURL = (&url.URL{Scheme: "file", Path: temp}).String()
	}
	if store, err = objstore.Open(ctx, cfg.StoreURL); err != nil {
		return err
	}
	remove := s.release
	s.store, s.release = &doctor.Store{Store: store, Root: cfg.Root}, func() { store.Close(); remove() }
	if info, err := os.Stat(u.Path); err == nil && u.Scheme == "file" && !temporary {
		s.store.Foreign = int(info.Sys().(*syscall.Stat_t).Uid) != os.Geteuid()
	}
	return nil
}

// diagnose runs all checks.
func (e *examination) diagnose(ctx context.Context) *diagnosis {
	if len(e.targets) > 0 {
		e.add(admin.DoctorFindings(admin.Assess(e.cmd, &e.Connection, admin.Listed))...)
	}
	var wg sync.WaitGroup
	identities := make([]*node.Identity, len(e.targets))
	for i, t := range e.targets {
		wg.Go(func() { identities[i] = e.examineNode(ctx, t) })
	}
	wg.Go(func() { e.add(doctor.Host{Dir: e.dir, Limit: e.Timeout}.Examine(ctx)...) })
	wg.Wait()
	// The store comes last. It may share a disk with the tests above, and would slow them.
	if e.store != nil {
		e.add(e.store.Examine(ctx, e.Timeout)...)
	}
	if e.Files != nil {
		dir := e.Credentials.Dir
		e.add(doctor.Credentials(e.Files.Current().Expiries(), dir,
			"btrlog cert renew "+cli.ShellWord(dir)+", or for a token: btrlog token issue", time.Now())...)
	}
	e.add(judgeVersions(identities)...)
	e.judgePaths()
	if e.dir == "" {
		e.add(doctor.Found(doctor.Note, "directory", "no disk of this host was examined").WithFix("give --dir"))
	}
	if slices.ContainsFunc(e.findings, func(f doctor.Finding) bool { return f.Check == "file_system" }) {
		e.add(doctor.Found(doctor.Unchecked, "power_cut", "a disk or a hypervisor can acknowledge a flush that it "+
			"has not done; only a power cut shows that").WithFix("cut the power of a test host under load, " +
			"and compare its records with those that were acknowledged"))
	}
	d := &diagnosis{Findings: e.findings, Paths: append([]doctor.Path{}, e.paths...)}
	for i := range d.Findings {
		f := &d.Findings[i]
		f.Message, f.Fix = cli.Printable(cli.OneLine(f.Message)), cli.Printable(f.Fix) // nodes wrote some of them
		if f.Severity == doctor.Problem {
			d.Problems++
		} else if f.Severity == doctor.Warning {
			d.Warnings++
		}
	}
	doctor.Sort(d.Findings)
	return d
}

// examineNode measures the path to a node, and lets the node examine itself. It returns the node's
// identity, or nil if the node did not give it.
func (e *examination) examineNode(ctx context.Context, t doctor.Target) *node.Identity {
	var id node.Identity
	var report doctor.Report
	limit := min(e.Timeout, doctor.MaxLimit)
	ask := func(wait time.Duration, path string, v any) error {
		ctx, cancel := context.WithTimeout(ctx, wait)
		defer cancel()
		err := e.GetJSON(ctx, t.HTTP, path, v)
		if err != nil && ctx.Err() != nil {
			return fmt.Errorf("no answer from %s within %v", t.HTTP, wait)
		}
		return err
	}
	err := ask(e.Timeout, node.IdentityPath, &id)
	if t.Name == t.HTTP && err == nil { // only the address was known
		t.Name, t.Zone = string(id.Node), id.Zone
	} else if err == nil && string(id.Node) != t.Name {
		err = fmt.Errorf("node %s answers at %s", id.Node, t.HTTP)
	}
	if err != nil {
		fix := "start the node, or allow TCP to " + t.HTTP + "; if it is gone for good, see 'btrlog cluster --help'"
		if errors.Is(err, btrlog.ErrDenied) {
			fix = "give valid --credentials that allow the monitor operation"
		}
		e.add(doctor.Found(doctor.Problem, "reach", "%v", err).WithFix("%s", fix).On(t.Name))
		return nil
	}
	if w := admin.AuthWarning(id.Auth); w != "" {
		e.add(doctor.Found(doctor.Warning, "auth", "the node %s", w).On(t.Name).
			WithFix("'btrlog node --help' explains how to secure a running cluster"))
	}
	// The node may first have to finish a run for somebody else.
	if err := ask(2*limit+cli.ReplyTimeout, doctor.ReportPath+"?limit="+limit.String(), &report); err != nil {
		f := doctor.Found(doctor.Problem, "node", "the node did not examine itself: %v", err).
			WithFix("read the node's log, and follow docs/runbooks/node-lost.md")
		if errors.Is(err, btrlog.ErrDenied) {
			f.Severity, f.Fix = doctor.Unchecked, "give --credentials that allow the monitor operation"
		}
		e.add(f.On(t.Name))
		return &id
	}
	for _, f := range report.Findings {
		e.add(f.On(t.Name))
	}
	path := doctor.Measure(ctx, e.GetJSON, t, limit)
	e.mu.Lock()
	defer e.mu.Unlock()
	e.paths = append(append(e.paths, path), report.Paths...)
	return &id
}

// judgePaths adds the findings about the network. A node that is down already has its finding, so
// the other nodes' failures to reach it are left out.
func (e *examination) judgePaths() {
	slices.SortFunc(e.paths, func(a, b doctor.Path) int {
		return cmp.Or(cmp.Compare(a.From, b.From), cmp.Compare(a.To, b.To))
	})
	reported := map[string]bool{}
	for _, f := range e.findings {
		reported[f.Node] = reported[f.Node] || f.Check == "reach" || f.Check == "node"
	}
	e.add(doctor.Network(slices.DeleteFunc(slices.Clone(e.paths), func(p doctor.Path) bool {
		return p.Error != "" && reported[p.To]
	}))...)
}

func judgeVersions(identities []*node.Identity) []doctor.Finding {
	programs := map[string][]string{release.Version: {"this program"}}
	var level, supported release.Level = 0, release.Newest
	for _, id := range identities {
		if id != nil {
			version := release.Name(id.Version)
			programs[version] = append(programs[version], string(id.Node))
			level, supported = max(level, id.Level), min(supported, id.NewestLevel)
		}
	}
	var parts []string
	for _, version := range slices.Sorted(maps.Keys(programs)) {
		parts = append(parts, version+" ("+strings.Join(programs[version], ", ")+")")
	}
	if len(parts) > 1 {
		return []doctor.Finding{doctor.Found(doctor.Warning, "versions", "the releases differ: %s",
			strings.Join(parts, ", ")).WithFix("finish the upgrade, one node at a time")}
	}
	findings := []doctor.Finding{doctor.Found(doctor.OK, "versions", "the release is %s", parts[0])}
	if level != 0 && level < supported && !slices.Contains(identities, nil) {
		findings = append(findings, doctor.Found(doctor.Note, "versions",
			"the cluster is at format level %d, and all nodes support level %d", level, supported).
			WithFix("when you no longer need to roll back: btrlog cluster finalize"))
	}
	return findings
}

// print writes the findings, the worst first. Nodes with the same finding share a line, which
// counts once. Unless all is set, it leaves out what needs no attention.
func (d *diagnosis) print(w io.Writer, all bool) error {
	var b strings.Builder
	type line struct{ severity, check, message, fix string }
	var lines []line
	places := map[line][]string{}
	counts := map[doctor.Severity]int64{}
	for _, f := range d.Findings {
		l := line{cli.Printable(string(f.Severity)), cli.Printable(f.Check), f.Message, f.Fix}
		if places[l] == nil {
			counts[f.Severity]++
			if all || needsAttention(f) {
				lines = append(lines, l)
			}
		}
		places[l] = append(places[l], cmp.Or(cli.Printable(f.Node), "this host"))
	}
	total := cli.Plural(counts[doctor.Problem], "problem") + ", " + cli.Plural(counts[doctor.Warning], "warning")
	wrong := d.Problems+d.Warnings > 0
	if wrong {
		b.WriteString(total + ":\n")
	}
	for _, l := range lines {
		if wrong && l.severity != string(doctor.Problem) && l.severity != string(doctor.Warning) {
			b.WriteString("\nthe other checks:\n")
			wrong = false
		}
		on := " on " + strings.Join(places[l], ", ")
		fmt.Fprintf(&b, "%-10s %s%s: %s\n", l.severity, l.check, cli.OrElse(on == " on this host", "", on), l.message)
		if l.fix != "" {
			fmt.Fprintf(&b, "%-10s fix: %s\n", "", l.fix)
		}
	}
	if all && len(d.Paths) > 0 {
		b.WriteString("\nshortest round trip in ms / MTU in bytes\n")
		if err := cli.PrintRows(&b, pathMatrix(d.Paths)); err != nil {
			return err
		}
	}
	if b.Len() > 0 {
		b.WriteString("\n")
	}
	_, err := fmt.Fprintf(w, "%s%s, %s passed%s\n", b.String(), total, cli.Plural(counts[doctor.OK], "check"),
		cli.OrElse(all, "", "; --all shows the rest"))
	return err
}

func needsAttention(f doctor.Finding) bool {
	return f.Severity != doctor.OK && (f.Severity != doctor.Note || f.Fix != "")
}

// pathMatrix has a row for each sender and a column for each node. The paths are sorted by sender.
func pathMatrix(paths []doctor.Path) [][]string {
	head := []string{"FROM", "ZONE"}
	var nodes []string
	for _, p := range paths {
		nodes = append(nodes, p.To)
	}
	slices.Sort(nodes)
	nodes = slices.Compact(nodes)
	for _, n := range nodes {
		head = append(head, cli.Printable(n))
	}
	rows := [][]string{head}
	for i, p := range paths {
		if i == 0 || p.From != paths[i-1].From {
			row := []string{cmp.Or(cli.Printable(p.From), "this host"), cli.OrDash(cli.Printable(p.FromZone))}
			rows = append(rows, append(row, slices.Repeat([]string{"-"}, len(nodes))...))
		}
		cell := "no answer"
		if p.RTT > 0 {
			cell = fmt.Sprintf("%.3f / %s", p.RTT.Seconds()*1000, cli.OrElse(p.MTU > 0, fmt.Sprint(p.MTU), "?"))
		}
		rows[len(rows)-1][2+slices.Index(nodes, p.To)] = cell
	}
	return rows
}

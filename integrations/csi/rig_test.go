package csi_test

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/testkit/build"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/violation"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/lab/rig/process"
)

var (
	seed    = flag.Uint64("seed", 1, "chooses the calls that are killed")
	rounds  = flag.Int("rounds", 12, "rounds of create, mount and delete")
	volumes = flag.Int("volumes", 5, "idle volumes on one machine")
	sharers = flag.Int("sharers", 4, "volumes whose caches share one disk")
	must    = cluster.Must
)

func TestMain(m *testing.M) {
	// The tests wait more than they compute. csi-sanity refuses this flag on the command line.
	if err := flag.Lookup("test.parallel").Value.Set("6"); err != nil {
		panic(err)
	}
	code := m.Run()
	build.Cleanup()
	os.Exit(code)
}

// rig is a cluster that needs credentials, and the driver's controller.
type rig struct {
	*cluster.Cluster
	t          *testing.T
	dir        string
	controller *plugin
	brake      *brake
	// secret is the one that the rig's calls bring.
	secret map[string]string
}

func newRig(t *testing.T) *rig {
	t.Parallel()
	return startRig(t)
}

func startRig(t *testing.T) *rig {
	// A socket's path must be short, and other users must reach the volumes.
	dir, err := os.MkdirTemp("/var/tmp", "btrlog-csi-")
	must(t, err)
	must(t, os.Chmod(dir, 0o755))
	t.Cleanup(func() { must(t, os.RemoveAll(dir)) })
	r := &rig{t: t, dir: dir, brake: new(brake)}
	r.Cluster = cluster.NewSecure(t, func(cfg *node.Config) {
		cfg.CollectEvery = time.Second
		cfg.Store = brakedStore{CountingStore: cfg.Store.(*cluster.CountingStore), brake: r.brake}
	})
	r.secret = r.tenant("acme")
	credentials := t.TempDir()
	for name, text := range r.secret {
		must(t, put(credentials, name, text))
	}
	r.controller = r.startPlugin("controller", "controller", "--cache", t.TempDir(), "--list-credentials", credentials)
	return r
}

// tenant returns a Secret as the manual makes it.
func (r *rig) tenant(name string) map[string]string {
	grant := auth.Grant{Tenant: name, Ops: auth.Read | auth.Append | auth.Create | auth.Trim | auth.Delete}
	dir := r.CA.Client(r.t.TempDir(), name, grant)
	secret := map[string]string{"tenant": name}
	for _, file := range []string{"ca.crt", "tls.crt", "tls.key"} {
		secret[file] = content(r.t, dir, file)
	}
	return secret
}

// as returns a rig whose calls bring another Secret.
func (r *rig) as(secret map[string]string) *rig {
	other := *r
	other.secret = secret
	return &other
}

func content(t *testing.T, path ...string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(path...))
	must(t, err)
	return string(text)
}

// put writes a file durably.
func put(dir, name, text string) error {
	f, err := os.Create(filepath.Join(dir, name))
	if err != nil {
		return err
	}
	_, err = f.WriteString(text)
	return errors.Join(err, f.Sync(), f.Close())
}

// plugin is a process of 'btrlog csi'.
type plugin struct {
	spec.ControllerClient
	spec.NodeClient
	t      *testing.T
	socket string
	conn   *grpc.ClientConn
	args   []string
	under  []string // a command that runs the plugin
	// program, if not empty, takes the place of this checkout's command.
	program string

	mu      sync.Mutex
	process *process.Process
}

func (r *rig) startPlugin(name string, args ...string) *plugin {
	p := &plugin{t: r.t, socket: filepath.Join(r.dir, name+".sock")}
	var nodes []string
	for _, name := range cluster.Three {
		nodes = append(nodes, r.Address(name))
	}
	p.args = append([]string{"csi"}, append(args, "--socket", p.socket, "--nodes", strings.Join(nodes, ","))...)
	soon := backoff.Config{BaseDelay: 10 * time.Millisecond, Multiplier: 1, MaxDelay: 10 * time.Millisecond}
	conn, err := grpc.NewClient("unix://"+p.socket, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDefaultCallOptions(grpc.WaitForReady(true)),
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: soon, MinConnectTimeout: wait.Patience}))
	must(r.t, err)
	p.conn = conn
	p.ControllerClient = spec.NewControllerClient(conn)
	p.NodeClient = spec.NewNodeClient(conn)
	p.restart()
	r.t.Cleanup(func() {
		p.process.Kill()
		must(r.t, conn.Close())
		if r.t.Failed() {
			r.t.Logf("%s:\n%s", name, p.process.Tail())
		}
	})
	return p
}

// restart kills the process, and starts another.
func (p *plugin) restart() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.process.Kill()

	// Until the client has noticed the death, it sends calls over the old connection.
	if !p.conn.WaitForStateChange(cluster.Patient(p.t), connectivity.Ready) {
		p.t.Error("the connection has outlived its plugin")
	}

	program, err := build.Program(build.Full)
	must(p.t, err)
	line := slices.Concat(p.under, []string{cmp.Or(p.program, program)}, p.args)
	cmd := exec.Command(line[0], line[1:]...)
	cmd.Env = process.Environ("TMPDIR=" + filepath.Dir(p.socket))
	p.process, err = process.Start(cmd)
	must(p.t, err)
}

// machine is a node plugin with its directories.
type machine struct {
	*plugin
	dir string
}

func (r *rig) machine(name string, flags ...string) *machine {
	m := &machine{dir: filepath.Join(r.dir, name)}
	for _, dir := range []string{"pods", "run", "cache"} {
		must(r.t, os.MkdirAll(filepath.Join(m.dir, dir), 0o755))
	}
	r.t.Cleanup(func() { m.powerOff(r.t) })
	args := []string{"node", "--machine", name, "--dir", m.dir + "/run", "--cache", m.dir + "/cache", "--keep-free=0"}
	m.plugin = r.startPlugin(name, append(args, flags...)...)
	return m
}

// pod returns the path at which a pod gets its volume.
func (m *machine) pod(name string) string { return filepath.Join(m.dir, "pods", name) }

// daemons returns the ids of the machine's daemons, and of their guards.
func (m *machine) daemons() (ids []string) {
	lines, _ := filepath.Glob("/proc/[0-9]*/cmdline") // the pattern is valid
	for _, path := range lines {
		if line, _ := os.ReadFile(path); strings.Contains(string(line), "\x00csi\x00volume\x00"+m.dir+"/") {
			ids = append(ids, filepath.Base(filepath.Dir(path)))
		}
	}
	return ids
}

// signal sends a signal to the daemons that have reported their ids.
func (m *machine) signal(t *testing.T, sig syscall.Signal) {
	reports, _ := filepath.Glob(filepath.Join(m.dir, "run/*/report.json")) // the pattern is valid
	alive := "/" + strings.Join(m.daemons(), "/") + "/"
	for _, path := range reports {
		var report struct{ Process json.Number }
		must(t, json.Unmarshal([]byte(content(t, path)), &report))
		id, err := report.Process.Int64()
		must(t, err)
		switch {
		case !strings.Contains(alive, "/"+report.Process.String()+"/"):
		case sig == syscall.SIGSTOP:
			must(t, process.Freeze(int(id)))
		default:
			_ = syscall.Kill(int(id), sig) // it may just have ended
		}
	}
}

func (m *machine) mounts(t *testing.T) (paths []string) {
	for line := range strings.Lines(content(t, "/proc/self/mounts")) {
		if path := strings.Fields(line)[1]; strings.HasPrefix(path, m.dir+"/") {
			paths = append(paths, path)
		}
	}
	return paths
}

// powerOff ends the daemons and their mounts, and empties the directory that is in memory.
func (m *machine) powerOff(t *testing.T) {
	wait.For(t, "the daemons to end", func() bool {
		m.signal(t, syscall.SIGKILL)
		return len(m.daemons()) == 0
	})
	for _, path := range m.mounts(t) {
		must(t, syscall.Unmount(path, syscall.MNT_DETACH))
	}
	dirs, _ := filepath.Glob(filepath.Join(m.dir, "run/*")) // the pattern is valid
	for _, dir := range dirs {
		if t.Failed() {
			output, _ := os.ReadFile(filepath.Join(dir, "output"))
			t.Logf("the daemon of %s:\n%s", dir, output)
		}
		must(t, os.RemoveAll(dir))
	}
}

func files() *spec.VolumeCapability {
	return &spec.VolumeCapability{
		AccessType: &spec.VolumeCapability_Mount{Mount: &spec.VolumeCapability_MountVolume{}},
		AccessMode: &spec.VolumeCapability_AccessMode{Mode: spec.VolumeCapability_AccessMode_SINGLE_NODE_WRITER},
	}
}

// order returns a request for a volume. The source may be empty, a snapshot or a volume.
func (r *rig) order(name, source string) *spec.CreateVolumeRequest {
	request := &spec.CreateVolumeRequest{
		Name:               name,
		VolumeCapabilities: []*spec.VolumeCapability{files()},
		Secrets:            r.secret,
	}
	switch {
	case strings.Contains(source, "snapshot"):
		id := &spec.VolumeContentSource_SnapshotSource{SnapshotId: source}
		request.VolumeContentSource = &spec.VolumeContentSource{Type: &spec.VolumeContentSource_Snapshot{Snapshot: id}}
	case source != "":
		from := &spec.VolumeContentSource_VolumeSource{VolumeId: source}
		request.VolumeContentSource = &spec.VolumeContentSource{Type: &spec.VolumeContentSource_Volume{Volume: from}}
	}
	return request
}

func (r *rig) try(request *spec.CreateVolumeRequest) (string, error) {
	reply, err := r.controller.CreateVolume(cluster.Patient(r.t), request)
	return reply.GetVolume().GetVolumeId(), err
}

func (r *rig) create(name, source string) string {
	r.t.Helper()
	id, err := r.try(r.order(name, source))
	must(r.t, err)
	return id
}

func (r *rig) snapshot(name, source string) (string, error) {
	request := &spec.CreateSnapshotRequest{Name: name, SourceVolumeId: source, Secrets: r.secret}
	reply, err := r.controller.CreateSnapshot(cluster.Patient(r.t), request)
	return reply.GetSnapshot().GetSnapshotId(), err
}

func (r *rig) delete(id string) (err error) {
	ctx := cluster.Patient(r.t)
	if strings.Contains(id, "snapshot") {
		_, err = r.controller.DeleteSnapshot(ctx, &spec.DeleteSnapshotRequest{SnapshotId: id, Secrets: r.secret})
	} else {
		_, err = r.controller.DeleteVolume(ctx, &spec.DeleteVolumeRequest{VolumeId: id, Secrets: r.secret})
	}
	return err
}

func (r *rig) publication(m *machine, id, pod string) *spec.NodePublishVolumeRequest {
	return &spec.NodePublishVolumeRequest{
		VolumeId:         id,
		TargetPath:       m.pod(pod),
		VolumeCapability: files(),
		Secrets:          r.secret,
		VolumeContext: map[string]string{
			"csi.storage.k8s.io/pod.name":      pod,
			"csi.storage.k8s.io/pod.namespace": "shop",
		},
	}
}

func (r *rig) publish(ctx context.Context, m *machine, id, pod string) error {
	_, err := m.NodePublishVolume(ctx, r.publication(m, id, pod))
	return err
}

// mount returns the directory at which a pod has the volume.
func (r *rig) mount(m *machine, id, pod string) string {
	r.t.Helper()
	must(r.t, r.publish(cluster.Patient(r.t), m, id, pod))
	return m.pod(pod)
}

func (m *machine) unpublish(id, pod string) error {
	request := &spec.NodeUnpublishVolumeRequest{VolumeId: id, TargetPath: m.pod(pod)}
	_, err := m.NodeUnpublishVolume(cluster.Patient(m.t), request)
	return err
}

// condition returns the reason why a volume is not well, or "".
func (m *machine) condition(id string) string {
	m.t.Helper()
	reply, err := m.NodeGetVolumeHealth(cluster.Patient(m.t), &spec.NodeGetVolumeHealthRequest{VolumeId: id})
	must(m.t, err)
	for _, entry := range reply.GetVolumeHealth().GetHealthStatuses() {
		return entry.GetReason()
	}
	return ""
}

func wantRefusal(t *testing.T, err error, code codes.Code, text string) {
	t.Helper()
	if status.Code(err) != code || !strings.Contains(err.Error(), text) {
		t.Errorf("got %v; want the code %v and %q", err, code, text)
	}
}

func wantContent(t *testing.T, dir, name, want string) {
	t.Helper()
	if got := content(t, dir, name); got != want {
		t.Fatal(violation.Errorf("%s has %.40q; want %.40q", name, got, want))
	}
}

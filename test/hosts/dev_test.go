//go:build hosts && linux

package hosts

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/node/report"
	"github.com/btrlog/btrlog/internal/ops/doctor"
	"github.com/btrlog/btrlog/internal/testkit/build"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/lab/rig/process"
)

// container is a network namespace behind the test's own, which maps its loopback ports from 15460
// on to the container's from 4460 on. As with "docker run -p", that does not work from inside.
type container struct {
	t   *testing.T
	pid string // of a process that keeps the namespace
}

const mapping = `table ip published {
	chain output {
		type nat hook output priority -100
		ip daddr 127.0.0.1 meta l4proto { tcp, udp } dnat to 192.0.2.2 : th dport map {
			15460: 4460, 15461: 4461, 15462: 4462, 15463: 4463, 15464: 4464, 15465: 4465, 9092: 9092 }
	}
	chain postrouting {
		type nat hook postrouting priority 100
		oifname "outside" masquerade
	}
}`

func shell(t *testing.T, input string, command ...string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), wait.Patience) // a cleanup calls it too
	defer cancel()
	cmd := exec.CommandContext(ctx, command[0], command[1:]...)
	cmd.Env = process.Environ()
	cmd.Stdin = strings.NewReader(input)
	output, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %v\n%s", command, err, output)
	}
	return string(output)
}

func newContainer(t *testing.T) *container {
	links, err := net.Interfaces()
	leadsOut := func(l net.Interface) bool { return l.Flags&(net.FlagUp|net.FlagLoopback) == net.FlagUp }
	if err != nil || slices.ContainsFunc(links, leadsOut) {
		t.Fatalf("this is no namespace of the test's own; run '.ci/checks run hosts' (%v)", err)
	}
	keeper := process.MustStart(t, exec.Command("unshare", "--net", "sh", "-c", "echo ready; exec sleep 600"))
	_, err = keeper.FirstLine(cluster.Patient(t))
	cluster.Must(t, err)
	c := &container{t, strconv.Itoa(keeper.Cmd.Process.Pid)}

	shell(t, "", "ip", "link", "add", "outside", "type", "veth", "peer", "name", "inside", "netns", c.pid)
	t.Cleanup(func() { shell(t, "", "ip", "link", "delete", "outside") })
	shell(t, "address add 192.0.2.1/24 dev outside\nlink set outside up\n", "ip", "-batch", "-")
	shell(t, "address add 192.0.2.2/24 dev inside\nlink set inside up\nlink set lo up\n",
		c.inside("ip", "-batch", "-")...)
	cluster.Must(t, os.WriteFile("/proc/sys/net/ipv4/conf/outside/route_localnet", []byte("1"), 0o600))
	shell(t, mapping, "nft", "-f", "-")
	t.Cleanup(func() { shell(t, "", "nft", "delete", "table", "ip", "published") })
	return c
}

func (c *container) inside(command ...string) []string {
	return append([]string{"nsenter", "--net", "--target", c.pid}, command...)
}

func get(t *testing.T, url string) []byte {
	t.Helper()
	reply, err := cluster.HTTPClient(t, "").Get(url)
	cluster.Must(t, err)
	defer func() { cluster.Must(t, reply.Body.Close()) }()
	body, err := io.ReadAll(reply.Body)
	if err != nil || reply.StatusCode != http.StatusOK {
		t.Fatalf("%s: %s, %v: %s", url, reply.Status, err, body)
	}
	return body
}

// outputOf returns all that a command prints, whatever its exit code.
func outputOf(t *testing.T, line ...string) string {
	t.Helper()
	return shell(t, "", append([]string{"sh", "-c", `"$@" || true`, "sh"}, line...)...)
}

// checkDoctorFromOutside demands that every path answers on the UDP ports of all shards.
func checkDoctorFromOutside(t *testing.T, program, address string) {
	var found struct{ Paths []doctor.Path }
	output := outputOf(t, program, "doctor", "--json", "--nodes", address)
	cluster.Must(t, json.NewDecoder(strings.NewReader(output)).Decode(&found))
	silent := func(p doctor.Path) bool { return p.Error != "" || len(p.SilentPorts) > 0 }
	if len(found.Paths) != 9 || slices.ContainsFunc(found.Paths, silent) {
		t.Errorf("the doctor finds the paths %+v", found.Paths)
	}
}

// checkClientsInside demands the true cause from commands that cannot reach the advertised ports.
func (c *container) checkClientsInside(program string) {
	const cause = "node n1 answers at 127.0.0.1:4460, but not at 127.0.0.1:15460, which it advertises"
	for _, words := range []string{"log append log1 --timeout 2s", "cluster status"} {
		line := slices.Concat([]string{program}, strings.Fields(words), []string{"--nodes", "127.0.0.1:4460"})
		output := outputOf(c.t, c.inside(append([]string{"sh", "-c", `echo record | "$@"`, "sh"}, line...)...)...)
		if !strings.Contains(output, cause) || strings.Contains(output, "start the missing nodes") ||
			strings.Contains(output, "critical") {
			c.t.Errorf("inside, %s prints\n%s", words, output)
		}
		c.t.Log(output)
	}
}

// It is not parallel, because the other tests want a namespace with nothing but loopback.
func TestDevBehindMappedPorts(t *testing.T) {
	program, err := build.Program(build.OnlyS3)
	cluster.Must(t, err)
	box := newContainer(t)
	line := box.inside(program, "dev", "--dir", t.TempDir(), "--segment-file", "20MiB", "--shards", "2",
		"--json", "--insecure", "--listen", "0.0.0.0:4460", "--advertise", "127.0.0.1:15460",
		"--kafka", "--kafka-listen", "0.0.0.0:9092")
	cmd := exec.Command(line[0], line[1:]...)
	cmd.Env = process.Environ()
	dev := process.MustStart(t, cmd)
	ctx := cluster.Patient(t)
	first, err := dev.FirstLine(ctx) // the gateway has opened its logs, from inside
	cluster.Must(t, err)
	var ready struct {
		Addresses        []string
		Dashboard, Kafka string
	}
	cluster.Must(t, json.Unmarshal([]byte(first), &ready))
	if fmt.Sprint(ready.Addresses) != "[127.0.0.1:15460 127.0.0.1:15462 127.0.0.1:15464]" ||
		ready.Kafka != "127.0.0.1:9092" {
		t.Fatalf("it announces %s", first)
	}
	get(t, ready.Dashboard)
	gateway, err := net.Dial("tcp", ready.Kafka)
	cluster.Must(t, err)
	cluster.Must(t, gateway.Close())

	client, err := btrlog.Connect(ctx, btrlog.Config{Nodes: ready.Addresses[:1], Logger: cluster.Logger(t)})
	cluster.Must(t, err)
	defer func() { cluster.Must(t, client.Close()) }()
	for i := range 8 { // so that both shards get logs
		name := fmt.Sprint("log", i)
		_, err := client.Create(ctx, name, btrlog.LogOptions{WriteQuorum: 3})
		cluster.Must(t, err)
		w, err := client.OpenWriter(ctx, name, btrlog.WriterOptions{})
		cluster.Must(t, err)
		cluster.Fill(t, w, 10)
		cluster.AppendSizes(ctx, t, w, 1<<20)
		cluster.Must(t, w.Close(ctx))
		r, err := client.OpenReader(ctx, name)
		cluster.Must(t, err)
		cluster.Check(t, r, 1, 10)
	}

	checkDoctorFromOutside(t, program, ready.Addresses[0])
	box.checkClientsInside(program)

	// The nodes must hear each other, and the healer must be able to move a log.
	for _, address := range ready.Addresses {
		wait.Until(t, time.Minute, func() string {
			var status node.Status
			cluster.Must(t, json.Unmarshal(get(t, "http://"+address+node.StatusPath), &status))
			unheard := func(p report.PeerStatus) bool { return p.Down || p.Problem != "" }
			if len(status.Peers) != 2 || slices.ContainsFunc(status.Peers, unheard) {
				return fmt.Sprintf("%s has the peers %+v", address, status.Peers)
			}
			return ""
		})
	}
	_, err = client.UpdateLog(ctx, "log0", btrlog.LogUpdate{Resize: &btrlog.Resize{Replicas: 2, WriteQuorum: 2}})
	cluster.Must(t, err)
	wait.For(t, "the healer to resize a log", func() bool {
		info, err := client.Info(ctx, "log0")
		return err == nil && len(info.Nodes) == 2
	})
	t.Log(shell(t, "", program, "cluster", "status", "--nodes", ready.Addresses[0]), dev.Stderr())
}

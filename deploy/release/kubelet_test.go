package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	oci "github.com/opencontainers/image-spec/specs-go/v1"
)

// pod has the fields of a Kubernetes pod that the kubelet below uses.
type pod struct {
	Metadata struct {
		Name, UID, DeletionTimestamp string
		Labels                       map[string]string
	}
	Spec struct {
		NodeName        string
		SecurityContext struct{ RunAsUser, RunAsGroup int }
		Containers      []container
		Volumes         []volume
	}
}

type container struct {
	Args []string
	Env  []struct {
		Name, Value string
		ValueFrom   struct{ FieldRef struct{ FieldPath string } }
	}
	Ports []struct {
		Name          string
		ContainerPort int
	}
	VolumeMounts []struct {
		Name, MountPath string
		ReadOnly        bool
	}
	StartupProbe, LivenessProbe, ReadinessProbe struct{ HTTPGet struct{ Path, Port string } }
}

type volume struct {
	Name                  string
	PersistentVolumeClaim struct{ ClaimName string }
	Projected             struct {
		Sources []struct {
			Secret struct {
				Name  string
				Items []struct{ Key, Path string }
			}
		}
	}
}

// kubelet does as much of a kubelet's work as the test needs, because a real one needs a container
// runtime. It runs the image's binary as a pod describes, reports the pod as ready when its probes
// succeed, and stops the binary when the pod is deleted. Each pod gets a new loopback address.
type kubelet struct {
	lab       shell
	api       string // the URL of the namespace
	token     string
	client    *http.Client
	image     oci.ImageConfig
	root      string // the image's files
	addresses int
	running   map[string]*process // by the pod's UID
}

type process struct {
	cmd      *exec.Cmd
	address  string
	isNode   bool
	isProbed bool
	said     bytes.Buffer
	ended    chan error
	ready    bool
	stopping bool
}

// start runs the kubelet until the test ends.
func (k *kubelet) start() {
	t := k.lab.t
	k.running = map[string]*process{}
	var loop sync.WaitGroup
	loop.Go(func() {
		runtime.LockOSThread() // bubblewrap's children die with the thread that started them
		for tick := time.Tick(200 * time.Millisecond); t.Context().Err() == nil; <-tick {
			var pods struct{ Items []pod }
			err := k.call("GET", "/pods", "", &pods)
			if err == nil {
				k.killExcept(pods.Items)
				err = k.publish()
			}
			for i := 0; err == nil && i < len(pods.Items); i++ {
				err = k.sync(&pods.Items[i])
			}
			if err != nil {
				t.Errorf("kubelet: %v", err)
				break
			}
		}
		k.killExcept(nil)
	})
	t.Cleanup(loop.Wait)
}

// killExcept kills the processes of all other pods. A forced deletion then acts like a crash.
func (k *kubelet) killExcept(pods []pod) {
	for uid, p := range k.running {
		if !slices.ContainsFunc(pods, func(p pod) bool { return p.Metadata.UID == uid }) {
			_ = syscall.Kill(-p.cmd.Process.Pid, syscall.SIGKILL) // it may have ended
			<-p.ended
			delete(k.running, uid)
		}
	}
}

// kubectlExec takes the place of "kubectl -n btrlog exec [-i] TARGET -- COMMAND", which needs a
// real kubelet. It runs the command with the pod's files, user and environment.
const kubectlExec = `kubectl() {
	if [ "${3-}" != exec ]; then command kubectl "$@"; return; fi
	local options stdin=
	if [ "$4" = -i ]; then stdin=yes; shift; fi
	mapfile -t options <"exec-${4#deploy/}"
	if [ -n "$stdin" ]; then bwrap "${options[@]}" "${@:6}"; else bwrap "${options[@]}" "${@:6}" </dev/null; fi
}`

// service is the name of the chart's Service.
const service = "btrlog.btrlog.svc"

// publish takes the place of the cluster's DNS: it lists the nodes' addresses in a hosts file. It
// overwrites the file in place and at a fixed length, because clients have it mounted.
func (k *kubelet) publish() error {
	var hosts string
	for _, p := range k.running {
		if p.isNode {
			hosts += p.address + " " + service + "\n"
		}
	}
	f, err := os.OpenFile(filepath.Join(k.lab.dir, "hosts"), os.O_WRONLY|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(f, "%-512s", hosts)
	return errors.Join(err, f.Close())
}

func (k *kubelet) sync(spec *pod) (err error) {
	name, p := spec.Metadata.Name, k.running[spec.Metadata.UID]
	deleted := spec.Metadata.DeletionTimestamp != ""
	remove := func() error { return k.call("DELETE", "/pods/"+name+"?gracePeriodSeconds=0", "", nil) }
	switch {
	case spec.Spec.NodeName == "":
		return nil
	case p == nil && deleted:
		return remove()
	case p == nil:
		return k.launch(spec)
	}
	select {
	case err := <-p.ended:
		delete(k.running, spec.Metadata.UID)
		if err != nil || !deleted {
			return fmt.Errorf("pod %s ended: %v\n%s", name, err, &p.said)
		}
		return remove()
	default:
	}
	if deleted && !p.stopping {
		p.stopping = true
		_, err = k.lab.try(fmt.Sprint("kill -TERM $(pgrep --parent ", p.cmd.Process.Pid, ")"))
	} else if !p.ready && (!p.isProbed || k.probe(p, &spec.Spec.Containers[0])) {
		p.ready = true
		err = k.call("PATCH", "/pods/"+name+"/status", fmt.Sprintf(`{"status": {"phase": "Running", "podIP": %q,
			"conditions": [{"type": "Ready", "status": "True"}]}}`, p.address), nil)
	}
	return err
}

// probe reports whether all probes of a container succeed.
func (*kubelet) probe(p *process, c *container) bool {
	ports := map[string]int{}
	for _, port := range c.Ports {
		ports[port.Name] = port.ContainerPort
	}
	client := http.Client{Timeout: 5 * time.Second}
	for _, get := range []struct{ Path, Port string }{
		c.StartupProbe.HTTPGet, c.LivenessProbe.HTTPGet, c.ReadinessProbe.HTTPGet,
	} {
		if get.Path == "" {
			continue
		}
		resp, err := client.Get(fmt.Sprintf("http://%s:%d%s", p.address, ports[get.Port], get.Path))
		if err != nil || resp.Body.Close() != nil || resp.StatusCode != http.StatusOK {
			return false
		}
	}
	return true
}

func (k *kubelet) launch(spec *pod) error {
	k.addresses++
	p := &process{address: fmt.Sprint("127.0.7.", k.addresses), ended: make(chan error, 1)}
	p.isNode = spec.Metadata.Labels["app.kubernetes.io/name"] == "btrlog"
	p.isProbed = p.isNode || spec.Metadata.Labels["app.kubernetes.io/name"] == "btrlog-mirror"
	c, user := &spec.Spec.Containers[0], spec.Spec.SecurityContext
	args := []string{
		"--unshare-user", "--uid", fmt.Sprint(user.RunAsUser), "--gid", fmt.Sprint(user.RunAsGroup),
		"--cap-drop", "ALL", "--die-with-parent", "--clearenv", "--ro-bind", k.root, "/",
		"--ro-bind", "/proc", "/proc", "--dev", "/dev", "--chdir", k.image.WorkingDir,
		"--ro-bind", filepath.Join(k.lab.dir, "hosts"), "/etc/hosts",
	}
	for _, variable := range k.image.Env {
		name, value, _ := strings.Cut(variable, "=")
		args = append(args, "--setenv", name, value)
	}
	for _, m := range c.VolumeMounts {
		i := slices.IndexFunc(spec.Spec.Volumes, func(v volume) bool { return v.Name == m.Name })
		dir, err := k.directory(&spec.Spec.Volumes[i], spec.Metadata.UID)
		if err == nil {
			err = os.MkdirAll(filepath.Join(k.root, m.MountPath), 0o755)
		}
		if err != nil {
			return err
		}
		args = append(args, map[bool]string{false: "--bind", true: "--ro-bind"}[m.ReadOnly], dir, m.MountPath)
	}
	fields := map[string]string{
		"metadata.name": spec.Metadata.Name, "status.podIP": p.address, "spec.nodeName": spec.Spec.NodeName,
		"metadata.labels['apps.kubernetes.io/pod-index']": spec.Metadata.Labels["apps.kubernetes.io/pod-index"],
	}
	var variables []string // a value may refer only to earlier ones
	expand := func(s string) string { return strings.NewReplacer(variables...).Replace(s) }
	for _, e := range c.Env {
		value := expand(e.Value) + fields[e.ValueFrom.FieldRef.FieldPath]
		variables, args = append(variables, "$("+e.Name+")", value), append(args, "--setenv", e.Name, value)
	}
	target := map[bool]string{false: spec.Metadata.Labels["app.kubernetes.io/name"], true: spec.Metadata.Name}[p.isNode]
	options := []byte(strings.Join(args, "\n"))
	if err := os.WriteFile(filepath.Join(k.lab.dir, "exec-"+target), options, 0o644); err != nil {
		return err
	}
	args = append(args, k.image.Entrypoint...)
	for _, a := range c.Args {
		args = append(args, expand(a))
	}
	p.cmd = exec.Command("bwrap", args...)
	p.cmd.Stdout, p.cmd.Stderr, p.cmd.SysProcAttr = &p.said, &p.said, &syscall.SysProcAttr{Setpgid: true}
	if err := p.cmd.Start(); err != nil {
		return err
	}
	go func() { p.ended <- p.cmd.Wait() }()
	k.running[spec.Metadata.UID] = p
	return nil
}

// directory returns the directory that backs a volume of a pod.
func (k *kubelet) directory(v *volume, uid string) (string, error) {
	if name := v.PersistentVolumeClaim.ClaimName; name != "" {
		var claim struct{ Spec struct{ VolumeName string } }
		err := k.call("GET", "/persistentvolumeclaims/"+name, "", &claim)
		return filepath.Join(k.lab.dir, "volumes", claim.Spec.VolumeName), err
	}
	dir := filepath.Join(k.lab.dir, "pods", uid, v.Name)
	for _, source := range v.Projected.Sources {
		var secret struct{ Data map[string][]byte }
		if err := k.call("GET", "/secrets/"+source.Secret.Name, "", &secret); err != nil {
			return "", err
		}
		items := source.Secret.Items
		if items == nil {
			for key := range secret.Data {
				items = append(items, struct{ Key, Path string }{key, key})
			}
		}
		for _, item := range items {
			path := filepath.Join(dir, item.Path)
			err := os.MkdirAll(filepath.Dir(path), 0o755)
			if content, ok := secret.Data[item.Key]; ok && err == nil {
				err = os.WriteFile(path, content, 0o440)
			}
			if err != nil {
				return "", err
			}
		}
	}
	return dir, os.MkdirAll(dir, 0o755)
}

// call sends a request to the API server, and decodes the reply into result unless that is nil.
func (k *kubelet) call(method, path, patch string, result any) error {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	req := must(http.NewRequestWithContext(ctx, method, k.api+path, strings.NewReader(patch)))
	req.Header.Set("Authorization", "Bearer "+k.token)
	req.Header.Set("Content-Type", "application/merge-patch+json")
	resp, err := k.client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	switch {
	case err == nil && resp.StatusCode != http.StatusOK:
		return fmt.Errorf("%s %s: %s", method, path, body)
	case err == nil && result != nil:
		return json.Unmarshal(body, result)
	}
	return err
}

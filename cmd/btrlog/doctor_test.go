package main_test

import (
	"archive/tar"
	"compress/gzip"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/btrlog/btrlog/internal/ops/doctor"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/objstore/httpstore"
	"github.com/btrlog/btrlog/objstore/localdir"
)

// diagnosis is the output of 'btrlog doctor --json'.
type diagnosis struct {
	t        *testing.T
	Problems int
	Findings []doctor.Finding
	Paths    []doctor.Path
}

// doctorUnder runs the doctor through a wrapper command, which may be empty. It checks the exit
// code, and that everything wrong has a fix.
func doctorUnder(t *testing.T, wrapper []string, args ...string) *diagnosis {
	t.Helper()
	args = append([]string{"doctor", "--json", "--timeout", "1m"}, args...)
	res := mustStart(t, wrapped(t, wrapper, args...)).wait()
	d := &diagnosis{t: t}
	if err := json.Unmarshal([]byte(res.out), d); err != nil || res.code != 9*min(d.Problems, 1) {
		t.Fatalf("code %d, %v, stderr %q, stdout %s", res.code, err, res.err, res.out)
	}
	for _, f := range d.Findings {
		if (f.Severity == doctor.Problem || f.Severity == doctor.Warning) && f.Fix == "" {
			t.Errorf("no fix: %+v", f)
		}
	}
	return d
}

func wrapped(t *testing.T, wrapper []string, args ...string) *exec.Cmd {
	cmd := command(t.Context(), args...)
	if len(wrapper) > 0 {
		var err error
		cmd.Path, err = exec.LookPath(wrapper[0])
		noError(t, err)
		cmd.Args = slices.Concat(wrapper, cmd.Args)
	}
	return cmd
}

// has demands a finding whose message or fix contains the text. An empty severity matches any.
func (d *diagnosis) has(severity doctor.Severity, check, node, text string) {
	d.t.Helper()
	if !slices.ContainsFunc(d.Findings, func(f doctor.Finding) bool {
		return (severity == "" || f.Severity == severity) && f.Check == check && f.Node == node &&
			strings.Contains(f.Message+"\n"+f.Fix, text)
	}) {
		d.t.Errorf("no finding %q of %s on %q with %q in %+v", severity, check, node, text, d.Findings)
	}
}

func TestDoctorBeforeInstallation(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	d := doctorUnder(t, []string{"sh", "-c", `ulimit -n 200 && ulimit -l 16 && exec "$0" "$@"`},
		"--dir", dir+"/new/n1", "--store", "file://"+dir+"/store")
	d.has(doctor.Warning, "open_files", "", "may open 200 files")
	d.has(doctor.Note, "memory_lock", "", "16384 bytes")
	d.has(doctor.Note, "io_uring", "", "by threads")
	d.has(doctor.Unchecked, "cluster", "", "no cluster")
	d.has(doctor.OK, "store_conditions", "", "")
	d.has(doctor.Unchecked, "power_cut", "", "")
	for _, check := range []string{"clock", "socket_buffers", "file_system", "write_cache", "direct_io", "disk_space",
		"disk_latency", "flush_speed", "discard", "store_latency", "versions"} {
		d.has("", check, "", "")
	}
	doctorUnder(t, nil, "--dir", dir).has(doctor.Unchecked, "cluster", "", "--store")
	if left, _ := os.ReadDir(dir); len(left) > 0 {
		t.Errorf("the doctor left %v", left)
	}
	bad(t, run(t, "", "doctor", "--store", "/no/url"), 2, "not a URL")
}

func TestDoctorOnBadStores(t *testing.T) {
	t.Parallel()
	behind := func(proxy func(*http.Request)) string {
		store, err := localdir.Open(t.TempDir(), localdir.Options{})
		noError(t, err)
		t.Cleanup(func() { store.Close() })
		handler := httpstore.Handler(store, "", httpstore.HandlerOptions{})
		s := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			proxy(r)
			handler.ServeHTTP(w, r)
		}))
		s.Config.Protocols = new(http.Protocols)
		s.Config.Protocols.SetHTTP1(true)
		s.Config.Protocols.SetUnencryptedHTTP2(true)
		s.Start()
		t.Cleanup(s.Close)
		return s.URL
	}
	for _, header := range []string{"If-Match", "If-None-Match"} {
		d := doctorUnder(t, nil, "--store", behind(func(r *http.Request) { r.Header.Del(header) }))
		d.has(doctor.Problem, "store_conditions", "", "("+header)
	}
	unpaged := behind(func(r *http.Request) { r.URL.RawQuery = strings.Replace(r.URL.RawQuery, "after=", "x=", 1) })
	doctorUnder(t, nil, "--store", unpaged).has(doctor.Problem, "store_conditions", "", "listing in pages")
	hung := behind(func(*http.Request) { <-t.Context().Done() })
	d := doctorUnder(t, nil, "--store", hung, "--timeout", "1s")
	d.has(doctor.Problem, "cluster", "", "")
	d.has(doctor.Problem, "store_conditions", "", "within 1s")
}

func TestDoctorBesideNodes(t *testing.T) {
	t.Parallel()
	store, dir := storeURL(t), t.TempDir()
	_, address := nodeProcess(t, "n1", dir, store, "--zone", "a", "--shards", "2")
	n2, _ := nodeProcess(t, "n2", t.TempDir(), store, "--zone", "b", "--buffered")
	listing := func() map[string]string {
		files := map[string]string{}
		noError(t, filepath.Walk(dir, func(path string, info os.FileInfo, err error) error {
			if os.IsNotExist(err) {
				return nil // renamed meanwhile
			}
			// The node writes these files on its own.
			own := func(name string) bool { return strings.Contains(path, name) }
			if err == nil && path != dir && !own("shard-") && !own("events.jsonl") && !own("node.json") {
				files[path] = info.ModTime().String()
			}
			return err
		}))
		return files
	}
	before := listing()
	d := doctorUnder(t, nil, "--dir", dir, "--nodes", address)
	if after := listing(); !maps.Equal(before, after) {
		t.Errorf("the directory changed from %v to %v", before, after)
	}
	d.has(doctor.OK, "store_conditions", "", "")
	d.has(doctor.OK, "versions", "", "this program, n1, n2")
	d.has(doctor.Note, "direct_io", "n2", "--buffered")
	d.has("", "disk_latency", "n1", dir)
	d.has("", "socket_buffers", "n1", "the node has")
	d.has(doctor.OK, "clock_skew", "n2", "")
	d.has(doctor.OK, "mtu", "n2", "")
	if len(d.Paths) != 4 || slices.ContainsFunc(d.Paths, func(p doctor.Path) bool {
		return p.RTT == 0 || p.MTU != p.RouteMTU || len(p.SilentPorts) > 0
	}) {
		t.Fatalf("paths: %+v", d.Paths)
	}
	near := min(d.Paths[2].RTT, d.Paths[3].RTT).Microseconds() < 150 // not on a very slow machine
	d.has(map[bool]doctor.Severity{true: doctor.Warning, false: doctor.OK}[near], "zones", "", "")
	hasAll(t, run(t, "", "doctor", "--all", "--store", store, "--timeout", "1m").out,
		"ok mtu on n1, n2: ", "FROM ZONE n1 n2 this host - ", " problem")

	// The node's store was emptied, or its file system is not mounted.
	doctorUnder(t, nil, "--dir", dir, "--store", "file://"+t.TempDir()).
		has(doctor.Problem, "cluster", "", "belongs to a node")

	n2.Pause()
	doctorUnder(t, nil, "--store", store, "--timeout", "2s").has(doctor.Problem, "reach", "n2", "within 2s")
}

func TestDoctorOnSecureCluster(t *testing.T) {
	t.Parallel()
	c := startSecure(t)
	as := func(credentials string) *diagnosis { return doctorUnder(t, nil, c.as(credentials, "")...) }
	d := as(c.admin)
	d.has(doctor.OK, "store_conditions", "", "")
	d.has(doctor.OK, "credentials", "n3", "certificate")
	d.has(doctor.OK, "credentials", "", "CA")

	d = as(c.token("watcher", "--ops", "monitor"))
	d.has(doctor.Unchecked, "store_conditions", "", "administrator")
	if len(d.Paths) != 9 || slices.ContainsFunc(d.Paths, func(p doctor.Path) bool { return p.MTU == 0 }) {
		t.Errorf("paths: %+v", d.Paths)
	}
	if d = as(c.token("app", "--tenant", "acme")); len(d.Paths) > 0 {
		t.Errorf("a tenant measured %+v", d.Paths)
	}
	d.has(doctor.Unchecked, "node", "n1", "monitor")
	doctorUnder(t, nil, "--store", c.store).has(doctor.Problem, "reach", "n1", "--credentials")

	brief := c.token("brief", "--ops", "monitor", "--life", "3s")
	wait.For(t, "the token expires", func() bool { return c.try(brief, "nodes").code != 0 })
	as(brief).has(doctor.Problem, "credentials", "", "it has expired")
}

// unpack returns the files of a bundle, by their names within its directory.
func unpack(t *testing.T, r io.Reader) map[string]string {
	t.Helper()
	zipped, err := gzip.NewReader(r)
	noError(t, err)
	files, archive := map[string]string{}, tar.NewReader(zipped)
	for {
		head, err := archive.Next()
		if err == io.EOF {
			return files
		}
		noError(t, err)
		content, err := io.ReadAll(archive)
		noError(t, err)
		files[strings.TrimPrefix(head.Name, "btrlog-bundle/")] = string(content)
	}
}

func TestBundleHoldsNoSecrets(t *testing.T) {
	t.Parallel()
	c, dir := startSecure(t), t.TempDir()
	const record, password, signature, cloud = "PLANTED-RECORD-1", "PLANTED-PASSWORD", "PLANTED-SIG", "PLANTED-CLOUD"
	const account = "PLANTED+ACCOUNT/KEY=="
	keys, token := filepath.Join(dir, "team.keys"), c.token("watcher", "--ops", "monitor")
	good(t, "", "key", "new", keys)
	for _, log := range []string{"plain", "sealed --key-file " + keys} {
		c.do(c.admin, "log create "+log)
		good(t, strings.Repeat(record+"\n", 50), c.as(c.admin, "log append "+log)...)
	}
	secretURL := "https://user:" + password + "@127.0.0.1:1/bucket?sig=" + signature
	tokenText := strings.TrimSpace(textOf(t, filepath.Join(token, "token")))
	// The store also holds records, and an object that quotes secrets as an error message might.
	store, err := localdir.Open(strings.TrimPrefix(c.store, "file://"), localdir.Options{})
	noError(t, err)
	defer store.Close()
	for key, body := range map[string]string{
		"arch/planted": record, "snapshots/planted": record,
		"ensembles/quote": secretURL + " " + tokenText + " " + cloud + " " + textOf(t, c.path("admin/tls.key")),
		"ensembles/part":  "the key " + account + " is invalid",
	} {
		_, err := store.Put(t.Context(), key, []byte(body), nil, objstore.Always())
		noError(t, err)
	}
	secrets := []string{password, signature, cloud, account, record, hex.EncodeToString([]byte(record)),
		base64.StdEncoding.EncodeToString([]byte(record[:15]))}
	secrets = append(secrets, strings.Split(tokenText, ".")[1:]...)
	for name, text := range filesBelow(t, c.dir) {
		if strings.HasSuffix(name, ".key") {
			secrets = append(secrets, strings.Split(text, "\n")[1])
		}
	}
	keySecrets := regexp.MustCompile(`[\w+/-]{40,}`).FindAllString(textOf(t, keys), -1)
	if secrets = append(secrets, keySecrets...); len(keySecrets) == 0 || len(secrets) < 14 {
		t.Fatalf("only %d secrets were found, %d of them in the key file", len(secrets), len(keySecrets))
	}
	check := func(files map[string]string) {
		for name, text := range files {
			for _, secret := range secrets {
				if strings.Contains(text, secret) {
					t.Errorf("%s contains %q", name, secret)
				}
			}
		}
	}
	c.processes[2].end(syscall.SIGKILL)

	out := filepath.Join(dir, "bundle.tar.gz")
	env := []string{"BTRLOG_STORE=" + secretURL, "AWS_SECRET_ACCESS_KEY=" + cloud, "BTRLOG_KEY_FILE=" + keys,
		"AZURE_STORAGE_CONNECTION_STRING=AccountName=a;AccountKey=" + account + ";EndpointSuffix=b"}
	args := c.as(token, "debug bundle --timeout 1m --out "+out)
	res := runEnv(t, env, "", args...)
	hasAll(t, res.out+res.err, "wrote "+out, "missing nodes/n3/status.json")
	files := unpack(t, strings.NewReader(textOf(t, out)))
	check(files)
	for name, text := range map[string]string{
		"manifest.json": `"file": "nodes/n3/metrics.txt"`, "doctor.json": `"reach"`, "doctor.txt": "reach on n3",
		"settings.json": "https://127.0.0.1:1/bucket", "nodes/n1/status.json": `"sealed"`,
		"nodes/n2/metrics.txt": "btrlog_", "nodes/n1/settings.json": `"auth": "required"`,
		"nodes/n1/goroutines.txt": "goroutine profile", "metadata/cluster.json": "cluster_id",
		"metadata/nodes/n3.json": "n3", "metadata/logs/plain.json": "epoch", "metadata/ensembles/quote": "[secret]",
		"nodes/n2/events.json": "node-started",
	} {
		if !strings.Contains(files[name], text) {
			t.Errorf("%s lacks %q: %s", name, text, clip(files[name]))
		}
	}
	if info, err := os.Stat(out); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("the bundle is not private: %v, %v", info, err)
	}
	bad(t, run(t, "", args...), 2, "exists")

	// The administrator may read every object, and the store's URL may be the one in use.
	files = unpack(t, strings.NewReader(runEnv(t, env, "",
		c.as(c.admin, "debug bundle --timeout 1m --max-metadata 1 --out -")...).out))
	check(files)
	hasAll(t, files["manifest.json"], "only the first 1 records")
	files = unpack(t, strings.NewReader(runEnv(t, env, "", "debug", "bundle", "--out", "-").out))
	check(files)
	hasAll(t, files["manifest.json"], "no object store is open")
}

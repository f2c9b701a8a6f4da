//go:build alerts && linux

package alerts

import (
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

const monitoring = root + "/deploy/monitoring/"

// prometheus is a server that evaluates the shipped rules.
type prometheus struct {
	dir, url string

	mu      sync.Mutex
	rules   []rule // the last answer, which all scenarios share
	fetched time.Time
}

// rule is an alerting rule as the API reports it.
type rule struct {
	Name, Health, LastError string
	LastEvaluation          time.Time
	Alerts                  []struct{ Labels, Annotations map[string]string }
}

// startPrometheus runs the example configuration with shorter intervals. Files supply the targets.
func startPrometheus(t *testing.T, program, ca string) *prometheus {
	p := &prometheus{dir: t.TempDir()}
	run(t, program, "cert", "issue", "--ca", ca, "--client", "prometheus", "--ops", "monitor",
		"--out", filepath.Join(p.dir, "prometheus"))
	example, path := read(t, monitoring+"prometheus.yml"), filepath.Join(p.dir, "prometheus.yml")
	must(t, os.WriteFile(filepath.Join(p.dir, "alerts.yml"), read(t, monitoring+"alerts.yml"), 0o600))
	must(t, os.WriteFile(path, example, 0o600))
	run(t, "promtool", "check", "config", path)
	config, _, _ := strings.Cut(strings.ReplaceAll(string(example), "15s", "2s"), "static_configs:")
	config += "file_sd_configs: [{files: ['targets/*.json'], refresh_interval: 2s}]\n"
	must(t, os.Mkdir(filepath.Join(p.dir, "targets"), 0o700))
	must(t, os.WriteFile(path, []byte(config), 0o600))
	server := start(t, "prometheus", "--config.file", path, "--storage.tsdb.path", filepath.Join(p.dir, "data"),
		"--web.listen-address", "127.0.0.1:0")
	listening := regexp.MustCompile(`"Listening on".* address=(127\.0\.0\.1:\d+)`)
	until(t, func() string {
		text := server.Stderr()
		m := listening.FindStringSubmatch(text)
		if m == nil || !strings.Contains(text, "Server is ready") {
			return "Prometheus has not started: " + text
		}
		p.url = "http://" + m[1] + "/api/v1/"
		return ""
	})
	return p
}

// scrape adds a job.
func (p *prometheus) scrape(t *testing.T, job, scheme string, addresses ...string) {
	text, err := json.Marshal([]map[string]any{
		{"targets": addresses, "labels": map[string]string{"job": job, "__scheme__": scheme}},
	})
	must(t, err)
	path := filepath.Join(p.dir, "targets", job)
	must(t, os.WriteFile(path, text, 0o600))
	must(t, os.Rename(path, path+".json"))
}

func (p *prometheus) get(t *testing.T, path string, data any) {
	t.Helper()
	resp, err := (&http.Client{Timeout: patience}).Get(p.url + path)
	must(t, err)
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	must(t, err)
	if resp.StatusCode != http.StatusOK {
		t.Fatalf("%s: %s: %s", path, resp.Status, body)
	}
	must(t, json.Unmarshal(body, &struct{ Data any }{data}))
}

// holds reports whether the expression has a result now.
func (p *prometheus) holds(t *testing.T, expr string) bool {
	t.Helper()
	var data struct{ Result []json.RawMessage }
	p.get(t, "query?query="+url.QueryEscape(expr), &data)
	return len(data.Result) > 0
}

// heldSince reports whether the expression had a result at any time since the given one.
func (p *prometheus) heldSince(t *testing.T, expr string, since time.Time) bool {
	t.Helper()
	var data struct{ Result []json.RawMessage }
	p.get(t, fmt.Sprintf("query_range?start=%d&end=%d&step=5&query=%s", since.Unix(), time.Now().Unix(),
		url.QueryEscape(expr)), &data)
	return len(data.Result) > 0
}

func (p *prometheus) allRules(t *testing.T) []rule {
	t.Helper()
	p.mu.Lock()
	defer p.mu.Unlock()
	if time.Since(p.fetched) > 500*time.Millisecond {
		var data struct{ Groups []struct{ Rules []rule } }
		p.get(t, "rules", &data)
		p.rules, p.fetched = nil, time.Now()
		for _, g := range data.Groups {
			p.rules = append(p.rules, g.Rules...)
		}
	}
	return p.rules
}

// active waits until every rule was evaluated again. It returns the alerts that are then pending or
// firing for the given jobs.
func (p *prometheus) active(t *testing.T, jobs ...string) []string {
	t.Helper()
	var rules []rule
	asked := time.Now()
	until(t, func() string {
		rules = p.allRules(t)
		if i := slices.IndexFunc(rules, func(r rule) bool { return r.LastEvaluation.Before(asked) }); i >= 0 {
			return rules[i].Name + " is not evaluated"
		}
		return ""
	})
	names := map[string]bool{}
	for _, r := range rules {
		if r.Health != "ok" {
			t.Fatalf("%s cannot be evaluated: %s", r.Name, r.LastError)
		}
		for _, a := range r.Alerts {
			if !slices.Contains(jobs, a.Labels["job"]) {
				continue
			}
			names[r.Name] = true
			if s := a.Annotations["summary"]; strings.Contains(s, "<") || strings.Contains(s, "  ") {
				t.Errorf("the summary of %s has an error or an empty label: %q", r.Name, s)
			}
		}
	}
	return slices.Sorted(maps.Keys(names))
}

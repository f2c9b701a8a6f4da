package compat

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// TestRunning gives the last release and this checkout the same session, each on its own cluster.
func TestRunning(t *testing.T) {
	t.Parallel()
	was, is := observe(t, last), observe(t, head)
	atLeast(t, 80, len(was), "commands and routes")
	var differences []string
	for what, before := range was {
		now, ok := is[what]
		lost := []string{"removed"}
		if ok {
			lost = before.lostIn(now, declaredObjects(t, last))
		}
		for _, l := range lost {
			differences = append(differences, what+": "+l)
		}
		if before.outcome != now.outcome {
			t.Logf("%s\nbefore: %.300s\nnow: %.300s", what, before.complaint, now.complaint)
		}
	}
	judge(t, "running", differences)
}

// answer is what a command or a route returned.
type answer struct {
	outcome   string // the exit code, or the status and the content type
	body      string
	complaint string // never compared
}

func (was answer) lostIn(is answer, declared []*object) []string {
	if was.outcome != is.outcome {
		return []string{fmt.Sprintf("was %s, is %s", was.outcome, is.outcome)}
	}
	before, now := shapeOf(was.body), shapeOf(is.body)
	if before.keys != nil && now.kind == "" {
		return []string{"prints no JSON"}
	}
	return append(before.lostIn(now, "", declared), lostMetrics(was.body, is.body)...)
}

// session records the answers of one tree.
type session struct {
	*shell
	tr      *tree
	answers map[string]answer
	names   *strings.Replacer
}

func observe(t *testing.T, tr *tree) map[string]answer {
	s := &session{shell: newShell(t), tr: tr, answers: map[string]answer{}}
	s.env = append(s.env, "BTRLOG_TIMEOUT=60s")
	script := strings.Split(readFile(t, "testdata/session.txt"), "\n--\n")

	dev, address := s.serve("dev --json --dir plain --listen 127.0.0.1:0 --segment-file 20MiB")
	s.play(script[0])
	s.getRoutes(address)
	s.answers["dev, at SIGTERM"] = answer{outcome: fmt.Sprint("exit code ", dev.stop(syscall.SIGTERM))}
	s.play(script[1])

	node, _ := s.serve("node --json --id x --dir x --listen 127.0.0.1:0 --segment-file 20MiB --store file://" +
		s.path("x-store"))
	s.answers["node, at SIGTERM"] = answer{outcome: fmt.Sprint("exit code ", node.stop(syscall.SIGTERM))}

	s.serve("dev --secure --json --dir secure --listen 127.0.0.1:0 --segment-file 20MiB")
	s.env = append(s.env, "BTRLOG_CA=secure/ca", "BTRLOG_CREDENTIALS=secure/ca/admin")
	s.play(script[2])
	return s.answers
}

var loopbackAddress = regexp.MustCompile(`127\.0\.0\.1:\d+`)

// serve starts a command that runs nodes, and directs later commands to the first of them.
func (s *session) serve(line string) (d *daemon, address string) {
	d = s.start(s.tr.btrlog, line)
	ready := d.firstLine()
	if address = loopbackAddress.FindString(ready); address == "" {
		s.t.Fatalf("%s does not say where it serves: %q", line, ready)
	}
	command, _, _ := strings.Cut(line, " --json")
	s.answers[command+" --json"] = answer{body: ready}
	s.env = append(s.env, "BTRLOG_NODES="+address)
	s.names = strings.NewReplacer("ADDRESS", address, "STORE", "file://"+s.path("plain/store"))
	return d, address
}

// play runs the lines of a script; testdata/session.txt explains them.
func (s *session) play(script string) {
	input := lines("record", 3000)
	for line := range strings.Lines(script) {
		line, note, _ := strings.Cut(strings.TrimSpace(line), " # ")
		if line == "" || line[0] == '#' {
			continue
		}
		var r result
		wait.For(s.t, line+" # "+note, func() bool {
			r = s.try(input, s.tr.btrlog, s.names.Replace(line))
			want, waits := strings.CutPrefix(note, "until ")
			return !waits || r.unknown() || r.code == 0 && regexp.MustCompile(want).MatchString(r.stdout)
		})
		if r.unknown() && note != "unknown" {
			if s.tr == head {
				s.t.Errorf("%s: %s", line, r.stderr)
			}
			continue
		}
		a := answer{fmt.Sprint("exit code ", r.code), r.stdout, r.stderr}
		if note == "any code" {
			a.outcome = ""
		}
		for s.answers[line] != (answer{}) {
			line += ", again"
		}
		s.answers[line] = a
	}
}

var unknownWord = regexp.MustCompile(`unknown (command|flag)`)

// unknown reports whether the release does not have the command or one of its flags.
func (r result) unknown() bool { return r.code == 2 && unknownWord.MatchString(r.stderr) }

var routeLiteral = regexp.MustCompile(`"(?:GET |POST )?(/(?:btrlog/)?v\d+/[a-z/-]+)"`)

// getRoutes requests the pages, and every versioned route that the tree's source names. A route for
// POST answers 405, which shows that it exists.
func (s *session) getRoutes(address string) {
	routes := []string{"/", "/healthz", "/readyz", "/status", "/metrics", "/dashboard/"}
	for _, file := range s.tr.files(s.t, ".go") {
		for _, m := range routeLiteral.FindAllStringSubmatch(readFile(s.t, s.tr.src, file), -1) {
			routes = append(routes, m[1])
		}
	}
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: wait.Patience}
	for _, route := range slices.Compact(slices.Sorted(slices.Values(routes))) {
		// 503 says that the node is busy, or has yet to collect what it reports.
		wait.For(s.t, "an answer to GET "+route, func() bool {
			reply, err := client.Get("http://" + address + route)
			check(s.t, err)
			body, err := io.ReadAll(reply.Body)
			check(s.t, err)
			check(s.t, reply.Body.Close())
			if reply.StatusCode != http.StatusNotFound {
				kind, _, _ := strings.Cut(reply.Header.Get("Content-Type"), ";")
				s.answers["GET "+route] = answer{fmt.Sprint(reply.StatusCode, " ", kind), string(body), string(body)}
			}
			return reply.StatusCode != http.StatusServiceUnavailable
		})
	}
}

// lines returns numbered lines of mixed lengths that compress well.
func lines(prefix string, count int) string {
	var b strings.Builder
	for i := range count {
		fmt.Fprintf(&b, "%s %d %s\n", prefix, i, strings.Repeat("text ", i%23))
	}
	return b.String()
}

// decodeAll returns the JSON values in a text.
func decodeAll[T any](t *testing.T, text string) (all []T) {
	t.Helper()
	for d := json.NewDecoder(strings.NewReader(text)); d.More(); {
		var v T
		check(t, d.Decode(&v))
		all = append(all, v)
	}
	return all
}

// Command vulnerabilities scans every shipped module with govulncheck. It fails if a module can
// reach a known vulnerability in a dependency. It also lists the vulnerabilities of the Go release
// in use, but does not fail on them, because whoever builds BtrLog chooses that release. Run it
// with '.ci/checks run vulns'.
package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// The versions are pinned, so that a scan without liveDatabase is repeatable. To find newer ones,
// run 'go list -m golang.org/x/vuln@latest golang.org/x/vulndb@latest'.
const (
	scannerVersion = "v1.11.0" // needs Go 1.26
	pinnedDatabase = "golang.org/x/vulndb@v0.0.0-20261105234957-e22db6528018"
	liveDatabase   = "https://vuln.go.dev"
)

// notShipped names the directories that hold no modules for users.
var notShipped = []string{"bench", "drills", "testdata"}

func main() {
	database := flag.String("db", "auto", "auto (live if it answers, otherwise pinned), live, pinned, or a URL")
	tags := flag.String("tags", "", "build tags")
	flag.Parse()
	if err := run(*database, *tags, flag.Args()); err != nil {
		fmt.Fprintln(os.Stderr, "vulnerabilities:", err)
		os.Exit(1)
	}
}

// run scans the given module directories, or all shipped modules below the current directory.
func run(database, tags string, modules []string) (err error) {
	s := scanner{tags: tags}
	if s.database, err = databaseURL(database); err != nil {
		return err
	}
	if s.program, err = install(); err != nil {
		return err
	}
	if err := s.control(); err != nil {
		return err
	}
	if len(modules) == 0 {
		if modules, err = shippedModules(os.DirFS(".")); err != nil {
			return err
		}
	}
	all := findings{}
	for _, dir := range modules {
		began := time.Now()
		if err := s.scan(dir, all); err != nil {
			return err
		}
		fmt.Printf("scanned %s in %.0f s\n", dir, time.Since(began).Seconds())
	}
	return all.report(os.Stdout)
}

// shippedModules returns the directory of every go.mod, so that a new module is never forgotten.
func shippedModules(tree fs.FS) (dirs []string, err error) {
	err = fs.WalkDir(tree, ".", func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && path != "." && (d.Name()[0] == '.' || slices.Contains(notShipped, d.Name())):
			return fs.SkipDir
		case d.Name() == "go.mod":
			dirs = append(dirs, filepath.Dir(path))
		}
		return nil
	})
	if err == nil && len(dirs) == 0 {
		err = errors.New("there is no module below the current directory")
	}
	slices.Sort(dirs)
	return dirs, err
}

// output runs a program in dir, and returns its standard output.
func output(dir string, env []string, program string, args ...string) ([]byte, error) {
	const limit = 20 * time.Minute
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Dir, cmd.Env, cmd.Stderr = dir, append(os.Environ(), env...), os.Stderr
	out, err := cmd.Output()
	if ctx.Err() != nil {
		err = fmt.Errorf("not finished after %v", limit)
	}
	if err != nil {
		return out, fmt.Errorf("%s in %s: %w", cmd, dir, err)
	}
	return out, nil
}

func databaseURL(choice string) (string, error) {
	switch {
	case choice == "live", choice == "auto" && answers(liveDatabase+"/index/db.json"):
		choice = liveDatabase
		fallthrough
	case strings.Contains(choice, "://"):
		fmt.Println("database:", choice)
		return choice, nil
	case choice != "auto" && choice != "pinned":
		return "", fmt.Errorf("the database is %q; use auto, live, pinned or a URL", choice)
	}
	fmt.Println("database:", pinnedDatabase, "(it lacks later reports)")
	out, err := output(os.TempDir(), nil, "go", "mod", "download", "-json", pinnedDatabase)
	if err != nil {
		return "", fmt.Errorf("%w: %s", err, out)
	}
	var module struct{ Dir string }
	err = json.Unmarshal(out, &module)
	// govulncheck accepts a plain directory of reports, but does not guarantee that this will keep
	// working. The function control checks that it does.
	return "file://" + filepath.ToSlash(module.Dir) + "/data/osv", err
}

func answers(url string) bool {
	client := http.Client{Timeout: 5 * time.Second}
	resp, err := client.Get(url)
	if err != nil {
		return false
	}
	defer resp.Body.Close()
	return resp.StatusCode == http.StatusOK
}

// install builds govulncheck. Go's build cache makes this quick after the first time.
func install() (string, error) {
	dir, err := filepath.Abs(".cache/vulnerabilities")
	if err == nil {
		_, err = output(".", []string{"GOBIN=" + dir},
			"go", "install", "golang.org/x/vuln/cmd/govulncheck@"+scannerVersion)
	}
	return filepath.Join(dir, "govulncheck"), err
}

type scanner struct{ program, database, tags string }

// scan adds the findings for the module in dir to the overall results.
//
// Following calls takes up to minutes for a module, and listing its imports takes seconds. No call
// can reach a package that is not imported, so calls are followed only if that could fail the scan.
func (s *scanner) scan(dir string, all findings) error {
	if err := s.scanAt("package", dir, all); err != nil {
		return err
	}
	if !all.suspects(dir) {
		return nil
	}
	return s.scanAt("symbol", dir, all)
}

// scanAt runs govulncheck at one of its levels of detail.
func (s *scanner) scanAt(level, dir string, all findings) error {
	// Without cgo, the scan would skip the files that need it.
	out, err := output(dir, []string{"CGO_ENABLED=1"},
		s.program, "-format=json", "-scan="+level, "-db="+s.database, "-tags="+s.tags, "./...")
	if err != nil {
		return err
	}
	return all.read(dir, bytes.NewReader(out))
}

// control scans a module that calls a vulnerable function. Without this check, an empty database or
// a change in the scanner's output would look like a clean result.
func (s *scanner) control() error {
	const known = "GO-2021-0113"
	dir, err := os.MkdirTemp("", "vulnerable")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	for name, text := range map[string]string{
		"go.mod":  "module vulnerable\n\ngo 1.25\n\nrequire golang.org/x/text v0.3.6\n",
		"main.go": "package main\n\nimport \"golang.org/x/text/language\"\n\nfunc main() { language.Parse(\"\") }\n",
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o666); err != nil {
			return err
		}
	}
	if _, err := output(dir, nil, "go", "mod", "tidy"); err != nil {
		return err
	}
	all := findings{}
	if err := s.scan(dir, all); err != nil {
		return err
	}
	if err := all.report(io.Discard); err == nil || !strings.Contains(err.Error(), known) {
		return fmt.Errorf("the scan misses %s in a module that has it, so its results mean nothing", known)
	}
	fmt.Println("control: a module that reaches", known, "fails the scan, as it must")
	return nil
}

// affected identifies a vulnerability in one version of a dependency.
type affected struct{ id, module, version string }

func (a affected) inGo() bool { return a.module == "stdlib" || a.module == "toolchain" }

type finding struct {
	summary, fixed string
	importedBy     []string // our modules that import a vulnerable package
	reachedFrom    []string // our modules that can call the vulnerable code
}

type findings map[affected]*finding

// suspects reports whether the module in dir imports a vulnerable package of a dependency.
func (all findings) suspects(dir string) bool {
	for key, f := range all {
		if !key.inGo() && slices.Contains(f.importedBy, dir) {
			return true
		}
	}
	return false
}

// read adds the JSON messages that govulncheck printed for the module in dir.
func (all findings) read(dir string, r io.Reader) error {
	summaries := map[string]string{}
	for in := json.NewDecoder(r); ; {
		var m struct {
			OSV     *struct{ ID, Summary string }
			Finding *struct {
				OSV   string
				Fixed string `json:"fixed_version"`
				// The vulnerable code comes first.
				Trace []struct{ Module, Version, Package, Function string }
			}
		}
		switch err := in.Decode(&m); {
		case err == io.EOF:
			return nil
		case err != nil:
			return fmt.Errorf("the scanner's output for %s: %w", dir, err)
		case m.OSV != nil:
			summaries[m.OSV.ID] = m.OSV.Summary
		case m.Finding != nil && len(m.Finding.Trace) > 0:
			at := m.Finding.Trace[0]
			key := affected{m.Finding.OSV, at.Module, at.Version}
			if all[key] == nil {
				all[key] = &finding{summary: summaries[key.id], fixed: m.Finding.Fixed}
			}
			f := all[key]
			if at.Package != "" && !slices.Contains(f.importedBy, dir) {
				f.importedBy = append(f.importedBy, dir)
			}
			if at.Function != "" && !slices.Contains(f.reachedFrom, dir) {
				f.reachedFrom = append(f.reachedFrom, dir)
			}
		}
	}
}

// report prints all findings. It returns an error if our code can reach a vulnerability in a
// dependency.
func (all findings) report(w io.Writer) error {
	var inGo, unreachable, reachable, ids []string
	for _, key := range slices.SortedFunc(maps.Keys(all), func(a, b affected) int {
		return strings.Compare(a.id+a.module+a.version, b.id+b.module+b.version)
	}) {
		f := all[key]
		fix, from := "no fix yet", "not reachable"
		if f.fixed != "" {
			fix = "fixed in " + f.fixed
		}
		switch {
		case key.inGo() && len(f.importedBy) > 0: // the scan has not followed calls for its sake
			from = "its package is imported by " + strings.Join(f.importedBy, " ")
		case len(f.reachedFrom) > 0:
			from = "reachable from " + strings.Join(f.reachedFrom, " ")
		}
		line := fmt.Sprintf("  %s %s %s, %s: %s\n    %s\n", key.id, key.module, key.version, fix, f.summary, from)
		switch {
		case key.inGo():
			inGo = append(inGo, line)
		case len(f.reachedFrom) == 0:
			unreachable = append(unreachable, line)
		default:
			reachable, ids = append(reachable, line), append(ids, key.id)
		}
	}
	fmt.Fprintf(w, "in the Go release: %d\n%s", len(inGo), strings.Join(inGo, ""))
	fmt.Fprintf(w, "in dependencies, not reachable: %d\n%s", len(unreachable), strings.Join(unreachable, ""))
	fmt.Fprintf(w, "in dependencies, reachable: %d\n%s", len(reachable), strings.Join(reachable, ""))
	if len(ids) > 0 {
		return fmt.Errorf("%s can be reached; upgrade with 'go get MODULE@VERSION' in each module listed above",
			strings.Join(slices.Compact(ids), ", "))
	}
	return nil
}

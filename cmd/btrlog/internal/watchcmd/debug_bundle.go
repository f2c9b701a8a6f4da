package watchcmd

import (
	"archive/tar"
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net/url"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/objstore"
)

const bundleLong = `Write one tar.gz file for a bug report. It holds the result of 'btrlog doctor', the
settings, the cluster's metadata, and the status, metrics, settings, events and goroutines
of every node that answers. The file manifest.json in it says what is missing, and why.
Missing parts do not change the exit code.

The bundle holds no records, keys, tokens or passwords. It does hold the names of logs,
tenants and hosts, addresses, and file paths. Look through it before you pass it on.

On a secure cluster, your credentials must allow the monitor operation.`

const (
	// maxPartBytes bounds one reply of a node, and maxRecordBytes one metadata record.
	maxPartBytes   = 64 << 20
	maxRecordBytes = 4 << 20
	// bundleReaders is the number of metadata records that are read concurrently.
	bundleReaders = 16
)

// nodeParts maps the files of each node's directory to their HTTP paths. Neither these paths nor
// metadataParts may lead to records: a filter could not recognize them.
var nodeParts = map[string]string{
	"status.json": node.StatusPath, "metrics.txt": node.MetricsPath, "settings.json": node.SettingsPath,
	"goroutines.txt": node.GoroutinesPath, "events.json": "/btrlog/v1/events",
}

// metadataParts are the keys and directories in the object store that a bundle copies.
var metadataParts = []string{"cluster.json", "access.json", "nodes/", "ensembles/", "logs/"}

// bundle collects the files of a report.
type bundle struct {
	examination
	maxRecords int

	filesMu sync.Mutex
	parts   map[string][]byte
	missing []missingPart
}

type missingPart struct {
	File   string `json:"file"`
	Reason string `json:"reason"`
}

// bundleManifest is the content of manifest.json.
type bundleManifest struct {
	Format  int           `json:"format"`
	Created time.Time     `json:"created"`
	Program cli.Versions  `json:"program"`
	Missing []missingPart `json:"missing"`
	Files   []string      `json:"files"`
}

// DebugCommand returns the command 'btrlog debug'.
func DebugCommand() *cobra.Command {
	cmd := &cobra.Command{Use: "debug", Short: "Collect information for a bug report"}
	cli.Group(cmd)
	cmd.AddCommand(debugBundle())
	return cmd
}

func debugBundle() *cobra.Command {
	b := bundle{parts: map[string][]byte{}, missing: []missingPart{}}
	var out string
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "bundle",
		Short: "Write a report about the cluster, without records or secrets",
		Long:  bundleLong,
		Example: `  btrlog debug bundle --nodes 10.0.0.1:4460
  btrlog debug bundle --out - | tar -xzO btrlog-bundle/manifest.json`,
		Args: cli.NoArgs,
	}
	b.flags(cmd)
	cmd.Flags().StringVar(&out, "out", "",
		"the `file` to create, or - for standard output (default: btrlog-bundle-TIME.tar.gz)")
	cmd.Flags().IntVar(&b.maxRecords, "max-metadata", 10000, "copy at most this many metadata records of each kind")
	cli.JSONFlag(cmd, &asJSON, "the file's name and the missing parts as one JSON object")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		ctx, now := cmd.Context(), time.Now().UTC()
		out = cmp.Or(out, "btrlog-bundle-"+now.Format("20060102T150405Z")+".tar.gz")
		switch {
		case b.maxRecords < 0:
			return cli.Usagef("--max-metadata is %d; it cannot be negative", b.maxRecords)
		case out == "-" && asJSON:
			return cli.Usagef("--out - and --json cannot be combined")
		case out != "-" && cli.Exists(out):
			return cli.Usagef("%s exists; choose another file with --out", out)
		}
		if err := b.open(ctx, cmd); err != nil {
			return err
		}
		defer b.release()
		if b.collect(ctx, cmd); ctx.Err() != nil {
			return cli.Interrupted(ctx, ctx.Err())
		}
		hide := newScrubber(b.Connection.Store, os.Environ())
		packed, err := b.pack(now, hide)
		if err != nil {
			return err
		}
		if out == "-" {
			_, err = cmd.OutOrStdout().Write(packed)
			return err
		}
		if err := createBundleFile(out, packed); err != nil {
			return err
		}
		return b.summarize(cmd.OutOrStdout(), out, len(packed), asJSON)
	}
	return cmd
}

// put adds a file, or records why it is missing.
func (b *bundle) put(name string, content []byte, err error) {
	b.filesMu.Lock()
	defer b.filesMu.Unlock()
	if errors.Is(err, context.DeadlineExceeded) {
		err = fmt.Errorf("no answer within %v", b.Timeout)
	}
	if err != nil {
		b.missing = append(b.missing, missingPart{name, cli.Printable(cli.OneLine(err.Error()))})
	} else {
		b.parts[name] = content
	}
}

func (b *bundle) putJSON(name string, v any) {
	text, err := json.MarshalIndent(v, "", "  ")
	b.put(name, append(text, '\n'), err)
}

func (b *bundle) collect(ctx context.Context, cmd *cobra.Command) {
	// The nodes come first, so that their counters do not include the doctor's tests.
	var wg sync.WaitGroup
	for _, t := range b.targets {
		for file, from := range nodeParts {
			wg.Go(func() {
				content, err := b.fetch(ctx, t.HTTP, from)
				b.put("nodes/"+t.Name+"/"+file, content, err)
			})
		}
	}
	wg.Wait()
	if len(b.targets) == 0 {
		b.put("nodes/", nil, errors.New("no node is known; see the check \"cluster\" in doctor.txt"))
	}
	if b.store == nil {
		b.put("metadata/", nil, errors.New("no object store is open; see the check \"cluster\" in doctor.txt"))
	} else {
		for _, part := range metadataParts {
			if err := b.copyMetadata(ctx, part); err != nil {
				b.put("metadata/"+part, nil, err)
			}
		}
	}
	b.putSettings(cmd)
	d := b.diagnose(ctx)
	b.putJSON("doctor.json", d)
	var text bytes.Buffer
	err := d.print(&text, true)
	b.put("doctor.txt", text.Bytes(), err)
}

func (b *bundle) fetch(ctx context.Context, address, from string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, b.Timeout)
	defer cancel()
	resp, err := b.Get(ctx, address, from)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	content, err := io.ReadAll(io.LimitReader(resp.Body, maxPartBytes+1))
	if len(content) > maxPartBytes {
		return nil, fmt.Errorf("it is larger than %s", cli.HumanBytes(maxPartBytes))
	}
	return content, err
}

// copyMetadata copies one record or a directory of records, byte for byte, so that a damaged record
// can be examined too. It gives up at the first request that times out.
func (b *bundle) copyMetadata(ctx context.Context, part string) error {
	root := cli.OrElse(b.store.Root == "", "", b.store.Root+"/")
	keys, cut := []string{root + part}, error(nil)
	if strings.HasSuffix(part, "/") {
		keys = nil
		for page, after := (objstore.Page{More: true}), ""; page.More && len(keys) <= b.maxRecords; {
			var err error
			page, err = bounded(ctx, b.Timeout, func(ctx context.Context) (objstore.Page, error) {
				return b.store.List(ctx, root+part, after, 0)
			})
			if err != nil {
				return err
			}
			for _, o := range page.Objects {
				keys, after = append(keys, o.Key), o.Key
			}
		}
		if len(keys) > b.maxRecords {
			keys, cut = keys[:b.maxRecords], fmt.Errorf("only the first %d records were copied; see --max-metadata",
				b.maxRecords)
		}
	}
	for some := range slices.Chunk(keys, bundleReaders) {
		errs := make([]error, len(some))
		var wg sync.WaitGroup
		for i, key := range some {
			wg.Go(func() {
				var body []byte
				body, errs[i] = bounded(ctx, b.Timeout, func(ctx context.Context) ([]byte, error) {
					body, _, err := objstore.ReadAll(ctx, b.store.Store, key, maxRecordBytes)
					return body, err
				})
				if !errors.Is(errs[i], objstore.ErrNotFound) { // a cluster need not have a policy
					b.put("metadata/"+strings.TrimPrefix(key, root), body, errs[i])
				}
			})
		}
		wg.Wait()
		if err := errors.Join(errs...); len(keys) > 1 && errors.Is(err, context.DeadlineExceeded) {
			return context.DeadlineExceeded
		}
	}
	return cut
}

// bounded calls f, and returns after the limit even if f ignores its context, as a store on a hung
// file system does.
func bounded[T any](ctx context.Context, limit time.Duration, f func(context.Context) (T, error)) (T, error) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	var result, zero T
	done := make(chan error, 1)
	go func() {
		var err error
		result, err = f(ctx)
		done <- err
	}()
	select {
	case err := <-done:
		return result, err
	case <-ctx.Done():
		return zero, ctx.Err()
	}
}

// putSettings adds the settings of this host that differ from the defaults. It omits the values of
// other commands than node, because a DSN or a command line can hold a password in any form.
func (b *bundle) putSettings(cmd *cobra.Command) {
	c, err := cli.ReadConfig(cmd.Flag(cli.ConfigName).Value.String())
	if err != nil {
		b.put("settings.json", nil, err)
		return
	}
	list := []cli.Setting{}
	for _, f := range cli.Settings() {
		key := cli.KeyOf(f)
		value, from := c.Lookup(key)
		if given := cmd.Flag(key); given != nil && cli.SourceOf(cmd, key).Rank == cli.FromFlag {
			value, from = given.Value.String(), cli.SourceOf(cmd, key)
		}
		if section, _, ok := strings.Cut(key, "."); ok && section != "node" {
			value = cli.Hidden
		} else if key == "store" {
			value = cli.BareURL(value)
		}
		if from.Rank != cli.FromDefault {
			list = append(list, cli.Setting{Key: key, Value: value, From: from.Place})
		}
	}
	b.putJSON("settings.json", list)
}

// pack returns the archive. Every byte of content passes through the scrubber here.
func (b *bundle) pack(now time.Time, hide func([]byte) []byte) ([]byte, error) {
	slices.SortFunc(b.missing, func(x, y missingPart) int { return cmp.Compare(x.File, y.File) })
	for i, m := range b.missing {
		b.missing[i].Reason = string(hide([]byte(m.Reason))) // the summary prints them too
	}
	names := slices.Sorted(maps.Keys(b.parts))
	b.putJSON("manifest.json", bundleManifest{1, now, cli.ReadVersions(), b.missing, names})
	var packed bytes.Buffer
	zipped := gzip.NewWriter(&packed)
	archive := tar.NewWriter(zipped)
	for _, name := range append([]string{"manifest.json"}, names...) {
		content := hide(b.parts[name])
		// A name from a hostile store must not lead out of the directory.
		head := &tar.Header{Name: "btrlog-bundle" + path.Clean("/"+name), Mode: 0o600, Size: int64(len(content)),
			ModTime: now}
		if err := archive.WriteHeader(head); err != nil {
			return nil, err
		}
		if _, err := archive.Write(content); err != nil {
			return nil, err
		}
	}
	err := errors.Join(archive.Close(), zipped.Close())
	return packed.Bytes(), err
}

// createBundleFile writes a new file that only its owner can read. A failure leaves no file.
func createBundleFile(name string, content []byte) error {
	f, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if errors.Is(err, fs.ErrPermission) || errors.Is(err, fs.ErrNotExist) {
		return cli.Hint(err, "choose another file with --out")
	} else if err != nil {
		return err
	}
	_, err = f.Write(content)
	if err = errors.Join(err, f.Close()); err != nil {
		os.Remove(name)
	}
	return err
}

func (b *bundle) summarize(w io.Writer, file string, size int, asJSON bool) error {
	if asJSON {
		return cli.PrintJSON(w, map[string]any{"file": file, "size_bytes": size, "missing": b.missing})
	}
	text := fmt.Sprintf("wrote %s: %s, %s\n", file, cli.Plural(int64(len(b.parts)), "file"),
		cli.HumanBytes(int64(size)))
	for _, m := range b.missing {
		text += fmt.Sprintf("missing %s: %s\n", cli.Printable(m.File), m.Reason)
	}
	_, err := io.WriteString(w, text)
	return err
}

var (
	urlUser = regexp.MustCompile(`(://)[^\s"/]*@`)
	// secretName matches the name of a query parameter or a variable whose value is a secret.
	secretName = regexp.MustCompile(`(?i)secret|passw|token|key|sig|credential|connection_string`)
	// secretParameter matches such a parameter in a URL. JSON may write & as \u0026.
	secretParameter = regexp.MustCompile(`((?:[?&]|\\u0026)[\w-]*(?:` + secretName.String() + `)[\w-]*=)[^\s"&\\]+`)
)

// newScrubber returns a function that hides secrets in a text. It is the second defence: a bundle
// collects only what should hold no secret, but an error message can quote anything. The function
// hides what looks like a secret, and the secrets in the store's URL and in the environment.
func newScrubber(storeURL string, environ []string) func([]byte) []byte {
	var known []string
	if u, err := url.Parse(storeURL); err == nil {
		password, _ := u.User.Password()
		known = append(known, password)
		for name, values := range u.Query() {
			if secretName.MatchString(name) {
				known = append(known, values...)
			}
		}
	}
	for _, e := range environ {
		// BtrLog's own variables name files, and never hold their content.
		name, value, _ := strings.Cut(e, "=")
		if secretName.MatchString(name) && !strings.HasPrefix(name, cli.EnvPrefix) {
			known = append(known, value)
			for field := range strings.SplitSeq(value, ";") { // as in Azure's connection strings
				if name, value, _ := strings.Cut(field, "="); secretName.MatchString(name) {
					known = append(known, value)
				}
			}
		}
	}
	// A short value or a number would also match parts of the JSON.
	known = slices.DeleteFunc(known, func(s string) bool { return len(s) < 8 || strings.Trim(s, "0123456789") == "" })
	return func(text []byte) []byte {
		for _, secret := range known {
			text = bytes.ReplaceAll(text, []byte(secret), []byte(cli.Hidden))
		}
		text = cli.SecretText.ReplaceAll(text, []byte(cli.Hidden))
		text = urlUser.ReplaceAll(text, []byte("${1}"+cli.Hidden+"@"))
		return secretParameter.ReplaceAll(text, []byte("${1}"+cli.Hidden))
	}
}

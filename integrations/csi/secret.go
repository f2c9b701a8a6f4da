package csi

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/input"
)

// The keys of a Secret, beside those in credentialFiles and those of further clusters (homes.go).
const (
	tenantKey = "tenant"
	keysKey   = "keys"
)

// credentialFiles are those of btrlog.Credentials.Dir.
var credentialFiles = []string{"ca.crt", "tls.crt", "tls.key", "token"}

// secret is the content of a tenant's Secret. It is empty for a cluster without credentials.
type secret map[string]string

// text returns the value of a key, which may have come from a file.
func (s secret) text(key string) string {
	text, _ := input.Text([]byte(s[key])) // the nodes refuse a name that is still garbled
	return strings.TrimSpace(string(text))
}

// prefix returns what the names of the tenant's logs begin with.
func (s secret) prefix() string {
	if tenant := s.text(tenantKey); tenant != "" {
		return tenant + "."
	}
	return ""
}

// isForeign reports whether a handle cannot mean a volume of the tenant. One with an id is the
// driver's own, so there the Secret must be wrong, and the nodes say that.
func (s secret) isForeign(h handle) bool { return h.id == 0 && !strings.HasPrefix(h.name, s.prefix()) }

// store makes a directory hold the Secret's credentials, keys and clusters. A client that uses the
// directory picks up renewed credentials and keys by itself.
func (s secret) store(dir string) error {
	if err := s.storeFiles(dir, "", append([]string{keysKey}, credentialFiles...)); err != nil {
		return err
	}
	return s.storeClusters(dir)
}

// storeFiles takes the content of each file from the key that is the prefix and its name.
func (s secret) storeFiles(dir, prefix string, names []string) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	for _, name := range names {
		path := filepath.Join(dir, name)
		old, err := os.ReadFile(path)
		switch content := []byte(s[prefix+name]); {
		case len(content) == 0 && err == nil && name != keysKey: // a mounted volume needs its keys
			err = os.Remove(path)
		case len(content) == 0, err == nil && bytes.Equal(old, content):
			err = nil
		default:
			err = replaceFile(path, content)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// replaceFile never shows a reader a part of the content. The files are of no use after the
// machine's restart, so it does not sync.
func replaceFile(path string, content []byte) error {
	if err := os.WriteFile(path+".new", content, 0o600); err != nil {
		return err
	}
	return os.Rename(path+".new", path)
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return !errors.Is(err, os.ErrNotExist)
}

// Cluster says how the driver reaches the nodes.
type Cluster struct {
	// Nodes are the addresses of some of them.
	Nodes []string `json:"nodes"`

	opener string // names the volume's user to whoever finds the log taken
	only   string // if not empty, names the one of a Secret's clusters to use
}

// connect uses the credentials and the clusters in a directory that secret.store has filled.
func (c Cluster) connect(ctx context.Context, dir string, encrypted bool, logger *slog.Logger) (*btrlog.Client, error) {
	clusters, err := c.listed(dir)
	if err != nil {
		return nil, err
	}
	cfg := btrlog.Config{Clusters: clusters, Opener: c.opener, Logger: logger}
	if encrypted {
		path := filepath.Join(dir, keysKey)
		if !exists(path) {
			// After InvalidArgument, Kubernetes would not try again when the Secret is mended.
			return nil, status.Errorf(codes.FailedPrecondition,
				"the volume is encrypted, so its Secret needs a key file under the key %q; see 'btrlog key'", keysKey)
		}
		if cfg.Keys, err = btrlog.LoadKeyRing(path); err != nil {
			return nil, status.Errorf(codes.FailedPrecondition, "the key %q of the volume's Secret: %v", keysKey, err)
		}
	}
	return btrlog.Connect(ctx, cfg)
}

// silenceOf returns how long a volume has been without a writer. It fails unless the object store
// answers, and as many nodes as a new daemon would need.
func (c Cluster) silenceOf(ctx context.Context, dir, id string, logger *slog.Logger) (time.Duration, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	client, err := c.connectToHome(ctx, dir, id, logger)
	if err != nil {
		return 0, err
	}
	defer func() { _ = client.Close() }() // it has no writer
	v, err := findVolume(ctx, client, id)
	if err != nil {
		return 0, err
	}
	if err := v.log.CheckWritable(); err != nil {
		return 0, err
	}
	reader, err := client.OpenReader(ctx, v.log.Name)
	if err != nil {
		return 0, err
	}
	return reader.WriterSilence(ctx)
}

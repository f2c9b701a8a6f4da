package cluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"sync"

	"github.com/btrlog/btrlog/bench/load"
	"github.com/btrlog/btrlog/bench/network"
	"github.com/btrlog/btrlog/internal/testkit/process"
)

// Bucket is the bucket that holds a cluster on an S3 server.
const Bucket = "bench"

// S3Key is both the access key and its secret.
const S3Key = "btrlogbench"

// ErrNoVersitygw is the error of FindVersitygw.
var ErrNoVersitygw = errors.New("there is no versitygw: 'make test-s3' builds it; name another with -versitygw")

// FindVersitygw sets an empty path to that of the versitygw which 'make test-s3' has built.
func FindVersitygw(path *string) error {
	if *path != "" {
		return nil
	}
	found, _ := filepath.Glob(load.InCheckout(".cache/s3/versitygw-v*")) // the pattern is valid
	if len(found) == 0 {
		return ErrNoVersitygw
	}
	*path = found[len(found)-1]
	return nil
}

// UseS3Keys gives this process and its children the credentials for StartVersitygw's server.
func UseS3Keys() error {
	return errors.Join(os.Setenv("AWS_ACCESS_KEY_ID", S3Key), os.Setenv("AWS_SECRET_ACCESS_KEY", S3Key),
		os.Setenv("AWS_REGION", "us-east-1"), os.Setenv("AWS_EC2_METADATA_DISABLED", "true"))
}

// S3URL returns the URL of Bucket at an endpoint.
func S3URL(endpoint string) string {
	return "s3://" + Bucket + "?path-style=true&region=us-east-1&endpoint=" + endpoint
}

// StartVersitygw starts that third-party S3 server by the given command. Bucket is the directory of
// that name in dir.
func StartVersitygw(ctx context.Context, command []string, dir string) (_ *process.Process, endpoint string, _ error) {
	number, err := network.FreePort()
	if err != nil {
		return nil, "", err
	}
	address := fmt.Sprint("127.0.0.1:", number)
	if err := os.MkdirAll(filepath.Join(dir, Bucket), 0o777); err != nil {
		return nil, "", err
	}
	cmd := exec.CommandContext(ctx, command[0], command[1:]...)
	cmd.Args = append(cmd.Args, "--quiet", "--port", address, "posix", dir)
	cmd.Env = append(os.Environ(), "ROOT_ACCESS_KEY="+S3Key, "ROOT_SECRET_KEY="+S3Key)
	server, err := process.Start(cmd)
	if err != nil {
		return nil, "", fmt.Errorf("versitygw: %w; 'make test-s3' builds it, or name it with -versitygw", err)
	}
	err = server.Await(ctx, "versitygw to listen", func() bool {
		c, err := net.Dial("tcp", address)
		return err == nil && c.Close() == nil
	})
	if err != nil {
		server.Kill()
		return nil, "", err
	}
	return server, "http://" + address, nil
}

// Proxy returns a handler that passes requests on to an S3 server.
func Proxy(endpoint string) (http.Handler, error) {
	u, err := url.Parse(endpoint)
	if err != nil {
		return nil, err
	}
	return &httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) {
			r.SetURL(u)
			r.Out.Host = r.In.Host // the client's signature covers it
		},
		Transport: &http.Transport{
			MaxIdleConnsPerHost: 256,
			DisableCompression:  true,
			WriteBufferSize:     64 << 10,
			ReadBufferSize:      64 << 10,
		},
		BufferPool: copyBuffers{},
		// A client that is stopped or killed leaves its requests behind.
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, _ error) { w.WriteHeader(http.StatusBadGateway) },
	}, nil
}

type copyBuffers struct{}

type copyBuffer [256 << 10]byte

var proxied = sync.Pool{New: func() any { return new(copyBuffer) }}

func (copyBuffers) Get() []byte  { return proxied.Get().(*copyBuffer)[:] }
func (copyBuffers) Put(b []byte) { proxied.Put((*copyBuffer)(b)) }

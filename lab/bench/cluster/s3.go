package cluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"

	"github.com/btrlog/btrlog/lab/bench/load"
	"github.com/btrlog/btrlog/lab/bench/network"
	"github.com/btrlog/btrlog/lab/rig/process"
)

// Bucket is the bucket that holds a cluster on an S3 server.
const Bucket = "bench"

// S3Key is both the access key and its secret.
const S3Key = "btrlogbench"

// ErrNoVersitygw is the error of FindVersitygw.
var ErrNoVersitygw = errors.New("there is no versitygw: '.ci/checks run s3' builds it; name another with -versitygw")

// FindVersitygw sets an empty path to that of the versitygw which '.ci/checks run s3' has built.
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

// S3URL returns the URL of Bucket at an endpoint, which begins with "http://".
func S3URL(endpoint string) string {
	return "s3://" + Bucket + "?path-style=true&region=us-east-1&endpoint=" + endpoint
}

// StartVersitygw starts that third-party S3 server on loopback. Bucket is the directory of that
// name in dir.
func StartVersitygw(ctx context.Context, program, dir string) (_ *process.Process, address string, _ error) {
	number, err := network.FreePort()
	if err != nil {
		return nil, "", err
	}
	address = fmt.Sprint("127.0.0.1:", number)
	if err := os.MkdirAll(filepath.Join(dir, Bucket), 0o777); err != nil {
		return nil, "", err
	}
	cmd := exec.CommandContext(ctx, program, "--quiet", "--port", address, "posix", dir)
	cmd.Env = append(os.Environ(), "ROOT_ACCESS_KEY="+S3Key, "ROOT_SECRET_KEY="+S3Key)
	server, err := process.Start(cmd)
	if err != nil {
		return nil, "", fmt.Errorf("versitygw: %w; '.ci/checks run s3' builds it, or name it with -versitygw", err)
	}
	err = server.Await(ctx, "versitygw to listen", func() bool {
		c, err := net.Dial("tcp", address)
		return err == nil && c.Close() == nil
	})
	if err != nil {
		server.Kill()
		return nil, "", err
	}
	return server, address, nil
}

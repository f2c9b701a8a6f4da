package archive

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/bench/cluster"
	"github.com/btrlog/btrlog/bench/load"
	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/objstore/httpstore"
	_ "github.com/btrlog/btrlog/objstore/s3"
)

// readResult is the output of a reader process. Seconds includes connecting.
type readResult struct {
	Records int64   `json:"records,omitempty"`
	Bytes   int64   `json:"bytes"` // of records; of streams: of objects
	Seconds float64 `json:"seconds"`
	Peak    int64   `json:"peak_bytes"` // VmHWM of the process
	// Before is the part of Peak that was resident before a scan: mostly this program's own code.
	Before int64   `json:"resident_before_bytes,omitempty"`
	Cold   uint64  `json:"cold_records,omitempty"`
	CPU    float64 `json:"processor_seconds"`
}

func (r *readResult) finish(began time.Time) error {
	r.Seconds = time.Since(began).Seconds()
	_, peak, err := load.Memory(os.Getpid())
	r.Peak = peak
	r.CPU = load.OwnCPUTime().Seconds()
	return errors.Join(err, json.NewEncoder(os.Stdout).Encode(r))
}

// scanRole reads a log directly from the object store, with the archive reader that the client
// uses.
func scanRole(ctx context.Context, store string, log protocol.LogID, to uint64) error {
	before, _, err := load.Memory(os.Getpid())
	if err != nil {
		return err
	}
	began := time.Now()
	s, err := objstore.Open(ctx, store)
	if err != nil {
		return err
	}
	defer s.Close()
	a, err := archive.New(s, archive.Options{})
	if err != nil {
		return err
	}
	r := readResult{Before: before}
	for rec, err := range a.Reader(log).Scan(ctx, 1, protocol.LSN(to), archive.Watermark{}) {
		if err != nil {
			return err
		}
		r.Records++
		r.Bytes += int64(len(rec.Data))
	}
	return r.finish(began)
}

// clientRole reads a whole log as any user does.
func clientRole(ctx context.Context, store, name string) error {
	began := time.Now()
	c, err := btrlog.Connect(ctx, btrlog.Config{StoreURL: store, Opener: "reader", Timeout: time.Minute})
	if err != nil {
		return err
	}
	defer c.Close()
	log, err := c.OpenReader(ctx, name)
	if err != nil {
		return err
	}
	var r readResult
	for rec, err := range log.Scan(ctx, 1, 0) {
		if err != nil {
			return err
		}
		r.Records++
		r.Bytes += int64(len(rec.Data))
	}
	r.Cold = log.Stats().ColdRecords
	return r.finish(began)
}

// streamsRole downloads and discards whole objects over HTTP/1.1, with the given number (width) of
// requests in flight.
func streamsRole(ctx context.Context, store, keys string, width int) error {
	began := time.Now()
	transport := &http.Transport{MaxIdleConnsPerHost: width, DisableCompression: true, ReadBufferSize: 256 << 10}
	client := &http.Client{Transport: transport}
	next := make(chan string)
	var mu sync.Mutex
	var r readResult
	var errs []error
	var wg sync.WaitGroup
	for range width {
		wg.Go(func() {
			buf := make([]byte, 1<<20)
			for key := range next {
				n, err := download(ctx, client, store, key, buf)
				mu.Lock()
				r.Bytes += n
				if err != nil {
					errs = append(errs, err)
				}
				mu.Unlock()
			}
		})
	}
	for _, key := range strings.Fields(keys) {
		next <- key
	}
	close(next)
	wg.Wait()
	if err := errors.Join(errs...); err != nil {
		return err
	}
	return r.finish(began)
}

func download(ctx context.Context, client *http.Client, store, key string, buf []byte) (int64, error) {
	req, err := objectRequest(ctx, store, key)
	if err != nil {
		return 0, err
	}
	resp, err := client.Do(req)
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		b, _ := io.ReadAll(io.LimitReader(resp.Body, 1000))
		return 0, fmt.Errorf("GET %s: %s: %s", key, resp.Status, b)
	}
	return io.CopyBuffer(struct{ io.Writer }{io.Discard}, struct{ io.Reader }{resp.Body}, buf)
}

// objectRequest is a GET of an object from either kind of server.
func objectRequest(ctx context.Context, store, key string) (*http.Request, error) {
	endpoint, ok := strings.CutPrefix(store, cluster.S3URL(""))
	if !ok {
		return http.NewRequestWithContext(ctx, http.MethodGet, store+httpstore.Path+key, nil)
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, endpoint+"/"+cluster.Bucket+"/"+key, nil)
	if err != nil {
		return nil, err
	}
	none := sha256.Sum256(nil)
	hash := hex.EncodeToString(none[:])
	req.Header.Set("X-Amz-Content-Sha256", hash)
	keys := aws.Credentials{AccessKeyID: cluster.S3Key, SecretAccessKey: cluster.S3Key}
	return req, v4.NewSigner().SignHTTP(ctx, keys, req, hash, "s3", "us-east-1", time.Now())
}

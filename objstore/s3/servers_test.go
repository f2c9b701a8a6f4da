package s3

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"

	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/objstore/objtest"
)

func TestDocumentedReplies(t *testing.T) {
	t.Parallel()
	objtest.RunReplies(t, "s3", func(rt http.RoundTripper) objstore.Store {
		return mustNew(t,
			Options{Bucket: "logs", Endpoint: "https://127.0.0.1:1", PathStyle: true, Credentials: keys, Transport: rt})
	})
}

// refusing starts a server that refuses the requests for which the function returns a status.
func refusing(t *testing.T, refuse func(*http.Request) (status int, code string)) Options {
	return fake(t, func(h http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if status, code := refuse(r); status != 0 {
				w.WriteHeader(status)
				_, _ = fmt.Fprintf(w, "<Error><Code>%s</Code><Message>test</Message></Error>", code)
				return
			}
			h.ServeHTTP(w, r)
		})
	})
}

func TestServerThatWantsBareETags(t *testing.T) {
	var quoted atomic.Int64
	o := refusing(t, func(r *http.Request) (int, string) {
		if strings.Contains(r.Header.Get("If-Match"), `"`) {
			quoted.Add(1)
			return 412, "PreconditionFailed"
		}
		return 0, ""
	})
	// The self-test's first replacements run at once, so each of them tries the quotes.
	probed := mustNew(t, o)
	first := objstore.Probe(t.Context(), probed, "probe")
	learning := quoted.Swap(0)
	err := errors.Join(first, objstore.Probe(t.Context(), probed, "probe"))
	if err != nil || learning == 0 || quoted.Load() != 0 {
		t.Fatalf("%d requests had quotes at first, and %d later: %v", learning, quoted.Load(), err)
	}
	// A client runs no self-test, and its first replacement may lose a race.
	s := mustNew(t, o)
	put := func(body string, c objstore.Condition) (objstore.Info, error) {
		return s.Put(t.Context(), "k", []byte(body), nil, c)
	}
	old, err1 := put("old", objstore.Always())
	current, err2 := put("current", objstore.Always())
	if err := errors.Join(err1, err2); err != nil {
		t.Fatal(err)
	}
	if _, err := put("late", objstore.IfMatch(old.ETag)); !errors.Is(err, objstore.ErrPrecondition) {
		t.Errorf("replacing an old version: %v", err)
	}
	if _, err := put("next", objstore.IfMatch(current.ETag)); err != nil {
		t.Errorf("replacing the current version: %v", err)
	}
}

// A server may ignore a condition that is malformed, so a lost race must not be repeated with one.
func TestLostRaceKeepsItsQuotes(t *testing.T) {
	s := mustNew(t, refusing(t, func(r *http.Request) (int, string) {
		if etag := r.Header.Get("If-Match"); etag != "" && etag[0] != '"' {
			t.Errorf("If-Match: %s", etag)
		}
		return 0, ""
	}))
	if _, err := s.Put(t.Context(), "k", []byte("v"), nil, objstore.Always()); err != nil {
		t.Fatal(err)
	}
	_, err := s.Put(t.Context(), "k", []byte("w"), nil, objstore.IfMatch(`"other"`))
	if !errors.Is(err, objstore.ErrPrecondition) {
		t.Error(err)
	}
}

func TestDirectoryBucketIsRefused(t *testing.T) {
	s := mustNew(t, refusing(t, func(r *http.Request) (int, string) {
		if prefix := r.URL.Query().Get("prefix"); prefix != "" && !strings.HasSuffix(prefix, "/") {
			return 400, "InvalidRequest"
		}
		return 0, ""
	}))
	err := objstore.Probe(t.Context(), s, "probe")
	if err == nil || objstore.Retryable(err) || !strings.Contains(err.Error(), "listing by prefix") {
		t.Error(err)
	}
}

func TestCredentialsAreRenewed(t *testing.T) {
	for _, c := range []struct {
		what    string
		life    time.Duration // of the first credentials
		refused bool          // by the server
		want    int64
	}{
		{"fresh", time.Hour, false, 1},
		{"about to expire", time.Minute, false, 2},
		{"expired by the server's clock", time.Hour, true, 2},
	} {
		o := refusing(t, func(r *http.Request) (int, string) {
			if c.refused && r.Header.Get("X-Amz-Security-Token") == "1" {
				return 400, "ExpiredToken"
			}
			return 0, ""
		})
		var issued atomic.Int64
		o.Credentials = aws.CredentialsProviderFunc(func(ctx context.Context) (aws.Credentials, error) {
			n := issued.Add(1)
			life := time.Hour
			if n == 1 {
				life = c.life
			}
			return aws.Credentials{AccessKeyID: "test", SecretAccessKey: "test", SessionToken: fmt.Sprint(n),
				CanExpire: true, Expires: time.Now().Add(life)}, ctx.Err()
		})
		ctx, cancel := context.WithCancel(t.Context())
		s, err := New(ctx, o)
		cancel()
		if err != nil {
			t.Fatal(err)
		}
		if _, err := s.List(t.Context(), "", "", 0); objstore.Retryable(err) != c.refused {
			t.Errorf("%s: the first request: %v", c.what, err)
		}
		if _, err := s.List(t.Context(), "", "", 0); err != nil || issued.Load() != c.want {
			t.Errorf("%s: credentials were issued %d times, want %d: %v", c.what, issued.Load(), c.want, err)
		}
	}
}

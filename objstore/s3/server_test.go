package s3

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
)

func TestMinIOIsKnownByItsReplies(t *testing.T) {
	for _, c := range []struct {
		header, value string
		want          bool
	}{
		{"Server", "AmazonS3", false},
		{"Server", "MinIO", true},
		{"X-Minio-Error-Code", "NoSuchKey", true},
	} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set(c.header, c.value)
			w.WriteHeader(http.StatusNotFound)
		}))
		t.Cleanup(server.Close)
		s, err := New(t.Context(), Options{Bucket: "b", Region: "r", Endpoint: server.URL, PathStyle: true,
			Credentials: aws.AnonymousCredentials{}})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := s.Head(t.Context(), "absent"); err == nil {
			t.Fatal("the object exists")
		}
		if known, ok := s.(interface{ IsMinIO() bool }); !ok || known.IsMinIO() != c.want {
			t.Errorf("%s: %s: want %v", c.header, c.value, c.want)
		}
	}
}

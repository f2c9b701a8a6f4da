package s3

import (
	"net/http"
	"strings"
)

// noteServer remembers whether a reply came from MinIO. A proxy may replace the header Server, but
// it passes on those that MinIO adds to the reply for a missing object.
func (s *store) noteServer(h http.Header) {
	if s.minio.Load() {
		return
	}
	if strings.HasPrefix(strings.ToLower(h.Get("Server")), "minio") || h.Get("X-Minio-Error-Code") != "" {
		s.minio.Store(true)
	}
}

// IsMinIO reports whether any reply so far came from MinIO.
func (s *store) IsMinIO() bool { return s.minio.Load() }

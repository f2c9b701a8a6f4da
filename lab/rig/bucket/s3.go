package bucket

import (
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/objstore/faulty"
)

const (
	name       = "logs"
	metaPrefix = "x-amz-meta-"
)

// reply is a whole response.
type reply struct {
	status int
	header http.Header
	body   []byte
}

func failure(status int, code string) reply {
	if code == "" {
		return reply{status: status, body: []byte("refused by a gateway")}
	}
	return reply{status: status, body: fmt.Appendf(nil, "<Error><Code>%s</Code><Message>test</Message></Error>", code)}
}

func failureOf(err error) reply {
	switch {
	case errors.Is(err, objstore.ErrNotFound):
		return failure(http.StatusNotFound, "NoSuchKey")
	case errors.Is(err, objstore.ErrPrecondition):
		return failure(http.StatusPreconditionFailed, "PreconditionFailed")
	case errors.Is(err, objstore.ErrInvalid):
		return failure(http.StatusRequestedRangeNotSatisfiable, "InvalidRange")
	}
	return failure(http.StatusInternalServerError, "InternalError")
}

// serveS3 serves the part of S3 that the backend uses, with the bucket's name in the path.
func (b *Bucket) serveS3(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		panic(http.ErrAbortHandler)
	}
	key := strings.TrimPrefix(strings.TrimPrefix(r.URL.Path, "/"+name), "/")
	f := b.faultFor(key, r.Method == http.MethodPut || r.Method == http.MethodDelete)
	if f.Delay > 0 {
		b.hold(r, time.After(f.Delay))
	}
	var out reply
	if f.Status == 0 || f.Present && r.Header.Get("If-None-Match") != "" {
		out = b.apply(r, key, body)
	}
	if f.Status != 0 {
		out = failure(f.Status, faulty.Refusal(f.Status).Code)
	}
	maps.Copy(w.Header(), out.header)
	if f.Stall && r.Method != http.MethodHead && out.status != http.StatusNoContent {
		w.Header().Set("Content-Length", strconv.Itoa(max(len(out.body), 1)))
		w.WriteHeader(out.status)
		_ = http.NewResponseController(w).Flush() // hold notices a lost connection
		b.hold(r, nil)
	}
	w.Header().Set("Content-Length", strconv.Itoa(len(out.body)))
	w.WriteHeader(out.status)
	_, _ = w.Write(out.body) // the client may have gone
}

func (b *Bucket) apply(r *http.Request, key string, body []byte) reply {
	switch {
	case key == "":
		return b.list(r)
	case r.Method == http.MethodPut:
		return b.put(r, key, body)
	case r.Method == http.MethodDelete:
		if err := b.Freezer.Delete(r.Context(), key); err != nil {
			return failureOf(err)
		}
		return reply{status: http.StatusNoContent}
	}
	return b.get(r, key)
}

func describe(info objstore.Info) http.Header {
	h := http.Header{}
	h.Set("ETag", strconv.Quote(info.ETag))
	h.Set("Last-Modified", info.Modified.UTC().Format(http.TimeFormat))
	for name, value := range info.Metadata {
		h.Set(metaPrefix+name, value)
	}
	return h
}

func (b *Bucket) put(r *http.Request, key string, body []byte) reply {
	cond := objstore.Always()
	if etag := r.Header.Get("If-Match"); etag != "" {
		cond = objstore.IfMatch(strings.Trim(etag, `"`))
	} else if r.Header.Get("If-None-Match") != "" {
		cond = objstore.IfAbsent()
	}
	meta := map[string]string{}
	for header := range r.Header {
		if name, ok := strings.CutPrefix(strings.ToLower(header), metaPrefix); ok {
			meta[name] = r.Header.Get(header)
		}
	}
	info, err := b.Freezer.Put(r.Context(), key, body, meta, cond)
	if err != nil {
		return failureOf(err)
	}
	return reply{status: http.StatusOK, header: describe(info)}
}

func (b *Bucket) get(r *http.Request, key string) reply {
	var want objstore.Range
	var last int64
	bounds, _ := fmt.Sscanf(r.Header.Get("Range"), "bytes=%d-%d", &want.Offset, &last) // either may be missing
	if bounds == 2 {
		want.Length = last + 1 - want.Offset
	}
	content, info, err := b.Objects.Get(r.Context(), key, want)
	if err != nil {
		return failureOf(err)
	}
	out := reply{status: http.StatusOK, header: describe(info)}
	if now, _ := b.Freezer.Head(r.Context(), key); now.Cold != "" { // one that is gone is not cold
		out.header.Set("X-Amz-Storage-Class", now.Cold)
		if r.Method == http.MethodGet {
			return failure(http.StatusForbidden, "InvalidObjectState")
		}
	}
	out.body, err = io.ReadAll(content)
	if err = errors.Join(err, content.Close()); err != nil {
		return failureOf(err)
	}
	if bounds > 0 {
		from, to, _ := want.Resolve(info.Size)
		out.status = http.StatusPartialContent
		out.header.Set("Content-Range", fmt.Sprintf("bytes %d-%d/%d", from, to-1, info.Size))
	}
	return out
}

func (b *Bucket) list(r *http.Request) reply {
	type entry struct {
		Key, ETag, LastModified string
		Size                    int64
		StorageClass            string `xml:",omitempty"`
	}
	type ListBucketResult struct {
		IsTruncated bool
		Contents    []entry
	}
	query := r.URL.Query()
	limit, _ := strconv.Atoi(query.Get("max-keys")) // 0 is the default
	page, err := b.Freezer.List(r.Context(), query.Get("prefix"), query.Get("start-after"), limit)
	if err != nil {
		return failureOf(err)
	}
	result := ListBucketResult{IsTruncated: page.More}
	for _, o := range page.Objects {
		result.Contents = append(result.Contents, entry{
			Key: o.Key, ETag: strconv.Quote(o.ETag), LastModified: o.Modified.UTC().Format(time.RFC3339), Size: o.Size,
			StorageClass: o.Cold,
		})
	}
	body, err := xml.Marshal(result)
	if err != nil {
		return failureOf(err)
	}
	return reply{status: http.StatusOK, body: body}
}

package gcs

import (
	"context"
	"encoding/json"
	"encoding/xml"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"

	"cloud.google.com/go/storage"
	"google.golang.org/api/googleapi"

	"github.com/btrlog/btrlog/internal/network/remote"
	"github.com/btrlog/btrlog/objstore"
)

// err converts an SDK error into an *objstore.Error.
func (s *store) err(ctx context.Context, op, key string, err error, fate *remote.Fate) error {
	r := remote.Reply{Op: op, Sent: fate.Sent()} // Match is unset: a missing object gives 412, not 404
	cause := withoutURL(err)
	var api *googleapi.Error
	switch {
	case errors.As(err, &api):
		r.Status, cause = api.Code, fmt.Errorf("%d %s", api.Code, serverMessage(api))
		if r.Code, _ = parse(api.Body); len(api.Errors) > 0 {
			r.Code = api.Errors[0].Reason
		}
	case errors.Is(err, storage.ErrObjectNotExist), errors.Is(err, storage.ErrBucketNotExist):
		r.Status = http.StatusNotFound // the SDK gives no further detail for reads
	}
	switch body := fate.NotFound(); {
	case r.Status == http.StatusNotFound && (op == "put" || op == "list" || noBucket(body)):
		r.Code, cause = "NoSuchBucket", errNoBucket
	case r.Status == http.StatusNotFound && noObject(body):
		r.Code, cause = "NoSuchKey", nil
	case r.Unexplained():
		return remote.ConfirmAbsent(ctx, s, op, key)
	case r.Status == http.StatusBadRequest && strings.Contains(api.Message, "match calculated CRC32C"):
		r.Code = "BadDigest" // the JSON API has no reason of its own for this
	case r.Status >= 300 && r.Status < 400:
		cause = fmt.Errorf("%w: the bucket is at another endpoint", cause)
	}
	return &objstore.Error{Store: s.name, Op: op, Key: key, Kind: r.Kind(), Err: cause}
}

var errNoBucket = errors.New("404: the bucket does not exist, or belongs to another project")

// serverMessage returns the server's error message as one line. For reads, the SDK leaves the
// message unparsed.
func serverMessage(e *googleapi.Error) string {
	text := e.Message
	if len(e.Errors) > 0 && e.Errors[0].Reason != "" {
		text = e.Errors[0].Reason + ": " + text
	}
	if text == "" {
		code, message := parse(e.Body)
		text = strings.Trim(code+": "+message, ": ")
	}
	if text == "" {
		text = http.StatusText(e.Code)
	}
	return text
}

// noBucket reports whether the body of a 404 says that the bucket is missing. The body is XML for
// reads and JSON otherwise.
func noBucket(body string) bool {
	code, message := parse(body)
	return code == "NoSuchBucket" || strings.Contains(message, "bucket does not exist")
}

func noObject(body string) bool {
	code, message := parse(body)
	return code == "NoSuchKey" || strings.HasPrefix(message, "No such object")
}

// parse returns the code and message from an error body. Missing parts are empty.
func parse(body string) (code, message string) {
	var x struct {
		Code, Message string
	}
	if xml.Unmarshal([]byte(body), &x) == nil {
		return x.Code, x.Message
	}
	var j struct {
		Error struct{ Message string }
	}
	if json.Unmarshal([]byte(body), &j) == nil {
		return "", j.Error.Message
	}
	return "", ""
}

// withoutURL removes the long URL from an HTTP client error. The enclosing error already names the
// store and the key.
func withoutURL(err error) error {
	var u *url.Error
	if errors.As(err, &u) {
		return u.Err
	}
	return err
}

package process

import (
	"net/url"
	"os"
	"path"
)

// StoreBelow returns the URL of an empty object store for a test of a program. It is a prefix in
// the bucket that BTRLOG_PROGRAMS_URL names: the stages s3, gcs and azure start servers
// and set that. Without the variable, it is a directory below dir.
func StoreBelow(dir, prefix string) (string, error) {
	bucket := os.Getenv("BTRLOG_PROGRAMS_URL")
	if bucket == "" {
		bucket = "file://" + dir
	}
	u, err := url.Parse(bucket)
	if err != nil {
		return "", err
	}
	u.Path = path.Join("/", u.Path, prefix)
	return u.String(), nil
}

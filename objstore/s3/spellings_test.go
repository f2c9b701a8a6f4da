package s3

import (
	"net/url"
	"testing"

	"github.com/btrlog/btrlog/lab/rig/spellings"
)

func TestSpellingsInAURL(t *testing.T) {
	t.Setenv("AWS_EC2_METADATA_DISABLED", "true")
	t.Setenv("AWS_ACCESS_KEY_ID", "id")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "secret")
	endpoint := fake(t, nil).Endpoint
	spellings.Booleans.Check(t, "path-style", func(text string) (bool, error) {
		query := url.Values{"region": {"x"}, "endpoint": {endpoint}, "path-style": {text}}
		opened, err := open(t.Context(), &url.URL{Scheme: "s3", Host: "bucket", RawQuery: query.Encode()})
		if err != nil {
			return false, err
		}
		return opened.(*store).client.Options().UsePathStyle, opened.Close()
	})
}

package s3

import (
	"fmt"
	"net/http"
	"testing"

	"github.com/btrlog/btrlog/objstore"
)

func TestAListingSpellsETagsAsTheHeadersDo(t *testing.T) {
	for _, inHeader := range []string{`"abc"`, "abc"} {
		for _, inListing := range []string{`"abc"`, "abc"} {
			server := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				w.Header().Set("ETag", inHeader)
				if r.Method == http.MethodGet {
					_, _ = fmt.Fprintf(w, "<ListBucketResult><Contents><Key>%sk</Key><ETag>%s</ETag></Contents>"+
						"</ListBucketResult>", r.URL.Query().Get("prefix"), inListing)
				}
			})
			s := mustNew(t, fake(t, func(http.Handler) http.Handler { return server }))
			written, err := s.Put(t.Context(), "k", nil, nil, objstore.Always())
			if err != nil {
				t.Fatal(err)
			}
			page, err := s.List(t.Context(), "", "", 0)
			if err != nil || len(page.Objects) != 1 || page.Objects[0].ETag != written.ETag {
				t.Errorf("with %s in headers and %s in listings, the page is %+v, %v", inHeader, inListing, page, err)
			}
		}
	}
}

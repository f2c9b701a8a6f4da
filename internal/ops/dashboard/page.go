package dashboard

import (
	"bytes"
	"cmp"
	"embed"
	"io/fs"
	"mime"
	"net/http"
	"path"
)

//go:embed page
var page embed.FS

// Policy is the page's content security policy.
const Policy = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src 'self' data:; " +
	"base-uri 'none'; form-action 'none'; frame-ancestors 'none'"

// Origin is what the browser talks to. The page must know that, to blame the right one for silence.
type Origin string

// These are the origins.
const (
	FromNode    Origin = "node"
	FromCommand Origin = "command" // 'btrlog dashboard'
)

// WithPage serves the page's files, and passes all other requests to data. The files need no
// cluster, so the page can say what is wrong while there are no data, and continue when there are.
// The caller checks the method, the credentials, and the path up to its last slash.
func WithPage(origin Origin, data http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		_, name := path.Split(r.URL.Path)
		name = cmp.Or(name, "index.html")
		text, err := fs.ReadFile(page, "page/"+name)
		if err != nil {
			data(w, r)
			return
		}
		text = bytes.Replace(text, []byte(`data-origin=""`), []byte(`data-origin="`+origin+`"`), 1)
		protect(w.Header())
		extendDeadline(w)
		w.Header().Set("Content-Type", mime.TypeByExtension(path.Ext(name)))
		_, _ = w.Write(text) // fails only if the viewer has left
	}
}

func protect(h http.Header) {
	h.Set("Content-Security-Policy", Policy)
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Referrer-Policy", "no-referrer")
	h.Set("Cache-Control", "no-store")
}

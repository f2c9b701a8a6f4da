// Package respond writes the replies of a node's HTTP handlers.
package respond

import (
	"encoding/json"
	"io"
	"net/http"
	"time"
)

// Timeout bounds the time to write a reply.
const Timeout = 30 * time.Second

// Begin sets a reply's media type and its write deadline. Without the deadline, a client that
// stops reading would keep the reply in memory forever.
func Begin(w http.ResponseWriter, mediaType string) {
	// An error means that the connection has no deadlines, as with a response recorder.
	_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(Timeout))
	w.Header().Set("Content-Type", mediaType)
}

// JSON replies with v, indented.
func JSON(w http.ResponseWriter, v any) {
	Begin(w, "application/json")
	Print(w, v)
}

// Print writes v in the form that JSON sends.
func Print(w io.Writer, v any) {
	e := json.NewEncoder(w)
	e.SetIndent("", "  ")
	_ = e.Encode(v) // fails only if the client has left
}

// Busy tells the client to try again in a second, and why.
func Busy(w http.ResponseWriter, what string) {
	w.Header().Set("Retry-After", "1")
	http.Error(w, what, http.StatusServiceUnavailable)
}

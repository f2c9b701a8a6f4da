package hostnet

import (
	"io"
	"net/http"
)

// ResendWhileWanted keeps net/http from sending a request's body again once its context has ended.
// Call it for each request that has a GetBody.
//
// When an HTTP/2 server goes away, net/http waits until it has stopped reading the body, and then
// resends the request. The end of the context cuts that wait short, so the resend would race with
// the read.
func ResendWhileWanted(req *http.Request) {
	ctx := req.Context()
	again := req.GetBody
	req.GetBody = func() (io.ReadCloser, error) {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		return again()
	}
}

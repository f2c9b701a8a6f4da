package node

import (
	"context"
	"crypto/x509"
	"net"
	"net/http"
)

// A peer checks the certificate of this node at every reply, but gets it only in the handshake.
// Heartbeats keep a connection open for ever. So the peer must connect again after a renewal, or it
// would call this node down as soon as the old certificate has expired or is revoked.

// presentedKey is the context key of the certificate that the node had when a connection began.
type presentedKey struct{}

// connContext gives a new connection what the node remembers of both sides' credentials.
func (s *security) connContext(ctx context.Context, conn net.Conn) context.Context {
	ctx = rememberProof(ctx, conn)
	if s.files == nil {
		return ctx
	}

	// The handshake comes later. A renewal in between only costs one more connection.
	return context.WithValue(ctx, presentedKey{}, s.files.Current().Certificate.Leaf)
}

// retireIfRenewed ends a peer's connection if the node has got another certificate since it began.
// The requests that are in flight on it still get their replies.
func (s *security) retireIfRenewed(w http.ResponseWriter, r *http.Request) {
	if r.ProtoMajor < 2 {
		return // on HTTP/1.1, a peer checks the certificate only in the handshake
	}

	presented, _ := r.Context().Value(presentedKey{}).(*x509.Certificate)
	if !s.files.Current().Certificate.Leaf.Equal(presented) {
		w.Header().Set("Connection", "close")
	}
}

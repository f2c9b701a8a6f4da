package access

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"

	"github.com/btrlog/btrlog/internal/tenancy"
)

// CheckPeer returns nil if a chain is that of a gateway which may append to the given catalog. Such
// a gateway could write any marker itself.
func (g *Guard) CheckPeer(chain []*x509.Certificate, catalog string) error {
	user, err := g.ByCertificate(chain)
	if err != nil {
		return err
	}
	if !tenancy.IsGateway(chain[0]) || !user.May(tenancy.Append, catalog) {
		return fmt.Errorf("the certificate of %q is not that of a gateway of this cluster", user.Subject)
	}
	return nil
}

// PeerTLS returns the configuration with which a gateway connects to another.
func (g *Guard) PeerTLS(catalog string) *tls.Config {
	return &tls.Config{
		MinVersion:         tls.VersionTLS13,
		InsecureSkipVerify: true, // VerifyConnection checks the chain and the role, instead of a host name
		VerifyConnection:   func(s tls.ConnectionState) error { return g.CheckPeer(s.PeerCertificates, catalog) },
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			return g.files.Current().Certificate, nil
		},
	}
}

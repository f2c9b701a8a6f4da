package libpq

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"strings"
)

// adjustTLS applies the versions, and makes verify-full accept the names that libpq accepts.
func adjustTLS(config *tls.Config, host string, versions [2]uint16) {
	if config == nil {
		return
	}
	config.MinVersion = versions[0]
	config.MaxVersion = versions[1]
	if config.InsecureSkipVerify {
		return
	}
	roots := config.RootCAs
	config.InsecureSkipVerify = true // The function below verifies instead.
	config.VerifyPeerCertificate = func(chain [][]byte, _ [][]*x509.Certificate) error {
		if err := verify(chain, roots, host); err != nil {
			return fmt.Errorf("failed to verify certificate: %w", err)
		}
		return nil
	}
}

func verify(chain [][]byte, roots *x509.CertPool, host string) error {
	options := x509.VerifyOptions{Roots: roots, Intermediates: x509.NewCertPool()}
	var leaf *x509.Certificate
	for i, der := range chain {
		certificate, err := x509.ParseCertificate(der)
		if err != nil {
			return err
		}
		if i == 0 {
			leaf = certificate
		} else {
			options.Intermediates.AddCert(certificate)
		}
	}
	if leaf == nil {
		return errors.New("the server sent none")
	}
	chains, err := leaf.Verify(options)
	if err != nil {
		return err
	}
	if err := leaf.VerifyHostname(host); err == nil || constrained(chains) || !matchesOldStyle(leaf, host) {
		return err
	}
	return nil
}

// constrained reports whether an authority limits the names below it. Verify applies those limits
// only to alternative names of the proper type.
func constrained(chains [][]*x509.Certificate) bool {
	for _, chain := range chains {
		for _, c := range chain {
			if len(c.PermittedDNSDomains)+len(c.ExcludedDNSDomains) > 0 ||
				len(c.PermittedIPRanges)+len(c.ExcludedIPRanges) > 0 {
				return true
			}
		}
	}
	return false
}

// matchesOldStyle accepts an IP address among the DNS names, and the common name of a certificate
// that has no alternative name of the host's type. PostgreSQL's manual creates such certificates.
func matchesOldStyle(leaf *x509.Certificate, host string) bool {
	names := leaf.DNSNames
	isIP := net.ParseIP(host) != nil
	if isIP && len(leaf.IPAddresses) == 0 || !isIP && len(names) == 0 {
		names = append([]string{leaf.Subject.CommonName}, names...)
	}
	_, parent, _ := strings.Cut(host, ".")
	for _, name := range names {
		if strings.EqualFold(name, host) || !isIP && parent != "" && strings.EqualFold(name, "*."+parent) {
			return true
		}
	}
	return false
}

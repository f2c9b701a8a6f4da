package postgres

import (
	"context"
	"errors"
	"net"
	"os"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/integrations/postgres/internal/pgtest"
)

func TestSenderServesOtherHostsOnlyWithTLSOrConsent(t *testing.T) {
	certificate, key := writeCertificate(t, t.TempDir(), "localhost")
	ended, end := context.WithCancel(t.Context())
	end() // No client is ever accepted.
	for _, c := range []struct {
		address string
		config  SenderConfig
		want    error
	}{
		{address: "127.0.0.1:0"},
		{address: "localhost:0"},
		{address: ":0", want: ErrExposed},
		{address: "0.0.0.0:0", want: ErrExposed},
		{address: ":0", config: SenderConfig{PlainText: true}},
		{address: ":0", config: SenderConfig{CertFile: certificate, KeyFile: key}},
	} {
		c.config.Insecure, c.config.Logger = true, pgtest.Logger(t, 0)
		sender, err := NewSender(c.config)
		pgtest.Check(t, err)
		listener, err := sender.Listen(c.address)
		if !errors.Is(err, c.want) {
			t.Fatalf("%+v: Listen returned %v", c, err)
		}
		if err != nil {
			listener, err = net.Listen("tcp", c.address)
			pgtest.Check(t, err)
		}
		if err := sender.Serve(ended, nil, listener); !errors.Is(err, c.want) {
			t.Errorf("%+v: Serve returned %v", c, err)
		}
	}

	_, err := NewSender(SenderConfig{Insecure: true, PlainText: true, CertFile: certificate, KeyFile: key})
	if err == nil || !strings.Contains(err.Error(), "cannot be combined") {
		t.Errorf("TLS with plain text: got %v", err)
	}
}

func TestCommandServeRefusesOtherHostsWithoutTLS(t *testing.T) {
	t.Parallel()
	nodes := pgtest.NewCluster(t)
	for flag, want := range map[string]string{"--insecure=false": "--insecure", "--insecure": "btrlog pg init"} {
		// The log does not exist, so a command that may listen ends too.
		output, err := nodes.Command("pg", "serve", "--no-login", "--listen", ":0", flag).CombinedOutput()
		if err == nil || !strings.Contains(string(output), want) {
			t.Errorf("with %s: got %v and %s, want a refusal with %q", flag, err, output, want)
		}
	}
}

func TestSenderReadsACertificateThatWindowsHasSaved(t *testing.T) {
	certificate, key := writeCertificate(t, t.TempDir(), "localhost")
	for _, path := range []string{certificate, key} {
		text, err := os.ReadFile(path)
		pgtest.Check(t, err)
		pgtest.Check(t, os.WriteFile(path, []byte("\ufeff"+strings.ReplaceAll(string(text), "\n", "\r\n")), 0o600))
	}
	_, err := NewSender(SenderConfig{Insecure: true, CertFile: certificate, KeyFile: key})
	pgtest.Check(t, err)
}

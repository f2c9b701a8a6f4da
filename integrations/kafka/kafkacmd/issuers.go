//go:build !nokafka

package kafkacmd

import (
	"context"
	"log/slog"

	"github.com/btrlog/btrlog/integrations/kafka"
	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/auth/renew"
	"github.com/btrlog/btrlog/internal/cli/discover"
)

// issuers fetches keys by the rules of a node. It saves none, because a gateway has no disk.
type issuers struct {
	renewer *renew.Renewer
	trust   func(issuer string, set []byte) error // is set before the renewer runs
}

// issuersOf returns nil for a gateway without credentials.
func issuersOf(dir string, logger *slog.Logger) (kafka.Issuers, error) {
	if dir == "" {
		return nil, nil
	}
	files, err := auth.OpenFiles(dir, "")
	if err != nil {
		return nil, err
	}
	i := new(issuers)
	i.renewer = renew.New(renew.Config{
		Files:  files,
		Fetch:  i.fetch,
		Save:   func([]byte) error { return nil },
		Logger: logger,
	})
	return i, nil
}

func (i *issuers) fetch(ctx context.Context, d auth.Discovery) ([]byte, error) {
	set, err := discover.Keys(ctx, d)
	if err != nil {
		return nil, err
	}
	return set, i.trust(d.Issuer, set)
}

func (i *issuers) Run(ctx context.Context, trust func(issuer string, set []byte) error) {
	i.trust = trust
	i.renewer.Run(ctx)
}

func (i *issuers) Await(ctx context.Context, issuer, keyID string, known func() bool) error {
	return i.renewer.Await(ctx, &auth.UnknownKey{Issuer: issuer, KeyID: keyID}, known)
}

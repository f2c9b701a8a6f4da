package s3

import (
	"context"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"
)

// signer keeps one of the SDK's signers for the latest secret. The SDK's signer caches its key by
// the access key id alone, so it would sign with an old secret until the end of the day.
type signer struct {
	latest atomic.Pointer[secretSigner]
}

type secretSigner struct {
	*v4.Signer
	secret string
}

// SignHTTP implements s3.HTTPSignerV4.
func (s *signer) SignHTTP(
	ctx context.Context, keys aws.Credentials, r *http.Request, payloadHash, service, region string, at time.Time,
	options ...func(*v4.SignerOptions),
) error {
	current := s.latest.Load()
	if current == nil || current.secret != keys.SecretAccessKey {
		escapeOnce := func(o *v4.SignerOptions) { o.DisableURIPathEscaping = true } // as S3 demands
		current = &secretSigner{Signer: v4.NewSigner(escapeOnce), secret: keys.SecretAccessKey}
		s.latest.Store(current)
	}
	return current.SignHTTP(ctx, keys, r, payloadHash, service, region, at, options...)
}

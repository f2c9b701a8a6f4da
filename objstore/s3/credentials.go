package s3

import (
	"cmp"
	"context"
	"os"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/btrlog/btrlog/internal/network/remote/reread"
)

// rereadChain is the SDK's default chain of credentials. The SDK reads the shared files only once,
// but programs such as a vault's agent renew the keys in them.
type rereadChain struct {
	providers *reread.Value[aws.CredentialsProvider]
}

func newRereadChain(options []func(*config.LoadOptions) error) rereadChain {
	load := func(ctx context.Context) (aws.CredentialsProvider, error) {
		cfg, err := config.LoadDefaultConfig(ctx, options...)
		if err != nil {
			return nil, err
		}
		_, err = cfg.Credentials.Retrieve(ctx)
		return cfg.Credentials, err
	}
	keys := cmp.Or(os.Getenv("AWS_SHARED_CREDENTIALS_FILE"), config.DefaultSharedCredentialsFilename())
	settings := cmp.Or(os.Getenv("AWS_CONFIG_FILE"), config.DefaultSharedConfigFilename())
	return rereadChain{providers: reread.New(load, keys, settings)}
}

func (c rereadChain) Retrieve(ctx context.Context) (aws.Credentials, error) {
	credentials, err := c.providers.Get(ctx).Retrieve(ctx)
	if err != nil && ctx.Err() == nil {
		c.providers.Refused() // the keys with which a role is assumed may have been renewed
	}
	return credentials, err
}

// tryCredentials does the store's work with other credentials.
func (s *store) tryCredentials(ctx context.Context, provider aws.CredentialsProvider) error {
	candidate := &store{bucket: s.bucket, prefix: s.prefix, name: s.name}
	candidate.client = s3.New(s.client.Options(), func(o *s3.Options) { o.Credentials = provider })
	return s.rights.Try(ctx, candidate)
}

// WaitingCredentials implements objstore.CredentialRenewer.
func (s *store) WaitingCredentials() error {
	if chain, ok := s.client.Options().Credentials.(rereadChain); ok {
		return chain.providers.Waiting()
	}
	return nil
}

// refuseCredentials reacts to an error code that blames the keys, and not their rights.
func (s *store) refuseCredentials(ctx context.Context, code string) {
	isExpired := code == "ExpiredToken" || code == "TokenRefreshRequired"
	if !isExpired && code != "InvalidAccessKeyId" && code != "InvalidToken" && code != "SignatureDoesNotMatch" {
		return
	}

	provider := s.client.Options().Credentials
	if chain, ok := provider.(rereadChain); ok {
		chain.providers.Refused()
		provider = chain.providers.Get(ctx)
	}
	// The server's clock decides, so the cached credentials are of no more use.
	if cache, ok := provider.(*aws.CredentialsCache); ok && isExpired {
		cache.Invalidate()
	}
}

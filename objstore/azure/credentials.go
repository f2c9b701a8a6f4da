package azure

import (
	"context"
	"os"

	"github.com/Azure/azure-sdk-for-go/sdk/azcore"
	"github.com/Azure/azure-sdk-for-go/sdk/azcore/policy"
	"github.com/Azure/azure-sdk-for-go/sdk/azidentity"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/container"

	"github.com/btrlog/btrlog/internal/network/remote/reread"
	"github.com/btrlog/btrlog/objstore"
)

const storageScope = "https://storage.azure.com/.default"

// rereadChain is the SDK's default chain of credentials. The SDK reads a client's certificate only
// once, and a federated token only every ten minutes.
type rereadChain struct {
	chains *reread.Value[azcore.TokenCredential]
}

func newRereadChain(options *azidentity.DefaultAzureCredentialOptions) (rereadChain, error) {
	load := func(ctx context.Context) (azcore.TokenCredential, error) {
		chain, err := azidentity.NewDefaultAzureCredential(options)
		if err != nil {
			return nil, err
		}
		_, err = chain.GetToken(ctx, policy.TokenRequestOptions{Scopes: []string{storageScope}})
		return chain, err
	}
	chains := reread.New(load, os.Getenv("AZURE_CLIENT_CERTIFICATE_PATH"), os.Getenv("AZURE_FEDERATED_TOKEN_FILE"))

	first, err := azidentity.NewDefaultAzureCredential(options)
	if err != nil {
		return rereadChain{}, err
	}
	chains.Set(first)
	return rereadChain{chains: chains}, nil
}

// trialAt returns a function that does the store's work with other credentials. A token proves too
// little: beside a broken file, the chain goes on to another identity, which may have no rights.
func (s *store) trialAt(where string, o *container.ClientOptions) func(context.Context, azcore.TokenCredential) error {
	return func(ctx context.Context, candidate azcore.TokenCredential) error {
		client, err := container.NewClient(where, candidate, o)
		if err != nil {
			return err
		}
		return s.rights.Try(ctx, &store{client: client, prefix: s.prefix, name: s.name})
	}
}

// Reopen implements objstore.Reopener.
func (s *store) Reopen(ctx context.Context) (objstore.Store, error) { return New(ctx, s.options) }

// WaitingCredentials implements objstore.CredentialRenewer.
func (s *store) WaitingCredentials() error {
	if s.chains == nil {
		return nil
	}
	return s.chains.Waiting()
}

// GetToken is called by the SDK before its token expires, and after the store has refused it.
func (c rereadChain) GetToken(ctx context.Context, o policy.TokenRequestOptions) (azcore.AccessToken, error) {
	token, err := c.chains.Get(ctx).GetToken(ctx, o)
	if err != nil && ctx.Err() == nil {
		c.chains.Refused()
	}
	return token, err
}

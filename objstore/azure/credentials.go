package azure

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/Azure/azure-sdk-for-go/sdk/azcore"
	"github.com/Azure/azure-sdk-for-go/sdk/azcore/policy"
	"github.com/Azure/azure-sdk-for-go/sdk/azcore/to"
	"github.com/Azure/azure-sdk-for-go/sdk/azidentity"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/container"

	"github.com/btrlog/btrlog/objstore/remote"
	"github.com/btrlog/btrlog/objstore/remote/reread"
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

// trialOf returns a function that lists one blob with some credentials. A token alone proves too
// little: beside a broken file, the chain goes on to another identity, which may have no rights.
func trialOf(address, prefix string, o *container.ClientOptions) func(context.Context, azcore.TokenCredential) error {
	return func(ctx context.Context, candidate azcore.TokenCredential) error {
		client, err := container.NewClient(address, candidate, o)
		if err != nil {
			return err
		}
		// The request that waits for this one must not count as sent because of it.
		ctx, _ = remote.Track(ctx)
		one := &container.ListBlobsFlatOptions{Prefix: &prefix, MaxResults: to.Ptr[int32](1)}
		_, err = client.NewListBlobsFlatPager(one).NextPage(ctx)
		var refusal *azcore.ResponseError
		if errors.As(err, &refusal) {
			return fmt.Errorf("status %d: %s", refusal.StatusCode, refusal.ErrorCode) // its own text has many lines
		}
		return err
	}
}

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

package azure

import (
	"context"
	"os"

	"github.com/Azure/azure-sdk-for-go/sdk/azcore"
	"github.com/Azure/azure-sdk-for-go/sdk/azcore/policy"
	"github.com/Azure/azure-sdk-for-go/sdk/azidentity"

	"github.com/btrlog/btrlog/objstore/remote/reread"
)

const storageScope = "https://storage.azure.com/.default"

// rereadChain is the SDK's default chain of credentials. The SDK reads a client's certificate only
// once, and a federated token only every ten minutes.
type rereadChain struct {
	chains *reread.Value[azcore.TokenCredential]
}

func newRereadChain(options *azidentity.DefaultAzureCredentialOptions) (azcore.TokenCredential, error) {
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
		return nil, err
	}
	chains.Set(first)
	return rereadChain{chains: chains}, nil
}

// GetToken is called by the SDK before its token expires, and after the store has refused it.
func (c rereadChain) GetToken(ctx context.Context, o policy.TokenRequestOptions) (azcore.AccessToken, error) {
	token, err := c.chains.Get(ctx).GetToken(ctx, o)
	if err != nil && ctx.Err() == nil {
		c.chains.Refused()
	}
	return token, err
}

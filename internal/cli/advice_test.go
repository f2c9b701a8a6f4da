package cli

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/network/transport"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/objstore/httpstore"
)

func TestTheCredentialIsNotBlamedForThePolicy(t *testing.T) {
	cmd := new(cobra.Command)
	cmd.Flags().String("credentials", t.TempDir(), "")
	for refusal, blamed := range map[error]bool{
		auth.RefuseAtLogLimit("acme", 3):    false,
		new(auth.Identity).Forbid("append"): true,
	} {
		reply := func() *http.Response {
			w := httptest.NewRecorder()
			httpstore.Refuse(w, &objstore.Error{Kind: objstore.ErrDenied, Err: refusal})
			return w.Result()
		}
		for _, err := range []error{DeniedBy("n1", reply()), transport.ResponseError(reply())} {
			if advice := AdviceOnAccess(cmd, err); strings.Contains(advice, "cert show") != blamed {
				t.Errorf("after %q, the advice is %q", err, advice)
			}
		}
	}
}

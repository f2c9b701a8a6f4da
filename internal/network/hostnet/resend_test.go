package hostnet

import (
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"
)

func TestACanceledRequestIsNotResent(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://127.0.0.1/", strings.NewReader("tea"))
	if err != nil {
		t.Fatal(err)
	}
	ResendWhileWanted(req)

	body, err := req.GetBody()
	if err != nil {
		t.Fatal(err)
	}
	if again, _ := io.ReadAll(body); string(again) != "tea" {
		t.Fatalf("the second body is %q", again)
	}

	cancel()
	if _, err := req.GetBody(); !errors.Is(err, context.Canceled) {
		t.Fatalf("after the context has ended, GetBody returns %v", err)
	}
}

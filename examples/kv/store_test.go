package main

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/own/owntest"
)

// program drives the store through its HTTP interface. Each entry is a key.
type program struct {
	store  store
	client *btrlog.Client
	log    string
}

func (p *program) Run(ctx context.Context) error {
	return p.store.run(ctx, p.client, p.log, time.Second)
}

func (p *program) request(ctx context.Context, method, path string) ([]byte, error) {
	reply := httptest.NewRecorder()
	routes(&p.store).ServeHTTP(reply, httptest.NewRequestWithContext(ctx, method, path, strings.NewReader("value")))
	if reply.Code != http.StatusOK {
		return nil, fmt.Errorf("%s %s: %s", method, path, reply.Body)
	}
	return reply.Body.Bytes(), nil
}

func (p *program) Add(ctx context.Context, entry int) error {
	_, err := p.request(ctx, http.MethodPut, fmt.Sprint("/", entry))
	return err
}

func (p *program) Checkpoint(ctx context.Context) error {
	_, err := p.request(ctx, http.MethodPost, "/checkpoint")
	return err
}

func (p *program) Entries(ctx context.Context) (entries []int, _ error) {
	body, err := p.request(ctx, http.MethodGet, "/")
	if err != nil {
		return nil, err
	}
	var values map[string]string
	if err := json.Unmarshal(body, &values); err != nil {
		return nil, err
	}
	for key := range values {
		entry, err := strconv.Atoi(key)
		if err != nil {
			return nil, err
		}
		entries = append(entries, entry)
	}
	return entries, nil
}

func TestStoreSurvivesEveryDisaster(t *testing.T) {
	owntest.Run(t, func(client *btrlog.Client, log string) owntest.Program {
		return &program{client: client, log: log}
	})
}

func TestTutorialsShowTheirPrograms(t *testing.T) {
	page, err := os.ReadFile("../../docs/OWNERS.md")
	if err != nil {
		t.Fatal(err)
	}
	var source string
	for _, name := range []string{"store.go", "store_test.go", "../bank/bank.go"} {
		text, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		source += string(text)
	}
	blocks := strings.Split(string(page), "```go\n")[1:]
	if len(blocks) == 0 {
		t.Fatal("docs/OWNERS.md has no Go block")
	}
	for _, rest := range blocks {
		block, _, _ := strings.Cut(rest, "```")
		if !strings.Contains(source, block) {
			t.Errorf("this Go block of docs/OWNERS.md is no part of the programs:\n%s", block)
		}
	}
}

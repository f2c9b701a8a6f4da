package main

import (
	"context"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/own"
	"github.com/btrlog/btrlog/own/owntest"
)

// program is a host of the bank. Each entry is an account that has got money.
type program struct {
	bank   *bank
	client *btrlog.Client
	log    string

	mu  sync.RWMutex
	set *own.Set // nil on a standby
}

func (p *program) Run(ctx context.Context) error {
	control := own.Config{Log: p.log, Mark: btrlog.Mark{Kind: "bank-tutorial"}, Create: &btrlog.LogOptions{},
		TakeoverAfter: time.Second}
	cfg := own.SetConfig{Config: control, Members: workers, State: p.bank}
	return own.RunSet(ctx, p.client, cfg, func(ctx context.Context, set *own.Set) error {
		p.own(set)
		defer p.own(nil)
		return p.bank.serve(ctx, set)
	})
}

func (p *program) own(set *own.Set) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.set = set
}

// asOwner keeps the next replay from the balances while it uses them.
func (p *program) asOwner(use func() error) error {
	p.mu.RLock()
	defer p.mu.RUnlock()
	if p.set == nil {
		return errNoWorker
	}
	return use()
}

func (p *program) Add(_ context.Context, entry int) error {
	return p.asOwner(func() error {
		_, err := p.bank.transfer(mint, strconv.Itoa(entry), 1)
		return err
	})
}

func (p *program) Checkpoint(ctx context.Context) error {
	return p.asOwner(func() error { return p.bank.checkpoint(ctx, p.set) })
}

func (p *program) Entries(context.Context) (entries []int, _ error) {
	err := p.asOwner(func() error {
		p.bank.mu.Lock()
		defer p.bank.mu.Unlock()
		for account := range p.bank.balances {
			if entry, err := strconv.Atoi(account); err == nil {
				entries = append(entries, entry)
			}
		}
		return nil
	})
	return entries, err
}

func TestBankSurvivesEveryDisaster(t *testing.T) {
	owntest.Run(t, func(client *btrlog.Client, log string) owntest.Program {
		return &program{bank: newBank(), client: client, log: log}
	})
}

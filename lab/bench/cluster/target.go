package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strconv"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/lab/bench/load"
	"github.com/btrlog/btrlog/lab/loadgen"
)

// Target adapts the BtrLog client to loadgen.Target.
type Target struct {
	loadgen.Writers
	config btrlog.Config
	c      *btrlog.Client
	o      btrlog.LogOptions
	prefix string

	flooded map[int][]*btrlog.Writer // by their window; see Flood
}

// Kind is the name under which Connect is registered with load.ServeClient.
const Kind = "btrlog"

// window is the default append window of LogOptions.
const window = 1024

// Connect creates a Target from the arguments that Cluster.Client passes to the client process.
func Connect(ctx context.Context, words []string) (load.Service, error) {
	var credentials btrlog.Credentials
	if len(words) == 8 {
		credentials.Dir = words[7]
	} else if len(words) != 7 {
		return nil, fmt.Errorf("%d words; they are store, prefix, nodes, quorum, durability, window, batch, "+
			"and optionally credentials", len(words))
	}
	n, err1 := strconv.Atoi(words[2])
	q, err2 := strconv.Atoi(words[3])
	w, err3 := strconv.Atoi(words[5])
	b, err4 := strconv.Atoi(words[6])
	if err := errors.Join(err1, err2, err3, err4); err != nil {
		return nil, err
	}
	if w == 0 {
		w = window
	}
	config := btrlog.Config{StoreURL: words[0], Opener: "bench", Timeout: time.Minute,
		Credentials: credentials,
		Logger:      slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError}))}
	c, err := btrlog.Connect(ctx, config)
	if err != nil {
		return nil, err
	}
	t := &Target{
		config:  config,
		flooded: map[int][]*btrlog.Writer{},
		c:       c,
		prefix:  words[1],
		o:       btrlog.LogOptions{Replicas: n, WriteQuorum: q, Durability: btrlog.Durability(words[4]), Window: w},
	}
	t.Batch = b
	t.OpenLog = func(ctx context.Context, log int) (*btrlog.Writer, error) {
		return t.openWriter(ctx, fmt.Sprintf("%s%d", t.prefix, log), t.o)
	}
	return t, nil
}

func (t *Target) openWriter(ctx context.Context, name string, o btrlog.LogOptions) (*btrlog.Writer, error) {
	if _, err := t.c.Create(ctx, name, o); err != nil && !errors.Is(err, btrlog.ErrExists) {
		return nil, err
	}
	return t.c.OpenWriter(ctx, name, btrlog.WriterOptions{})
}

func (t *Target) Close() error { return t.c.Close() }

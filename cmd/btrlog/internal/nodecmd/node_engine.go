package nodecmd

import (
	"github.com/spf13/pflag"

	"github.com/btrlog/btrlog/internal/base/input"
	"github.com/btrlog/btrlog/internal/node/engine"
)

// engineValue is the value of --engine.
type engineValue engine.Kind

func engineFlag(f *pflag.FlagSet, k *engine.Kind) {
	*k = engine.Auto
	f.Var((*engineValue)(k), "engine", "how a shard writes: plain (one write at a time), uring or threads "+
		"(several at once), or auto (several while that is faster); uring and auto fall back to threads")
}

func (e *engineValue) Type() string   { return "string" }
func (e *engineValue) String() string { return string(*e) }

func (e *engineValue) Set(s string) error {
	k := engine.Kind(input.Word(s))
	err := k.Check()
	if err == nil {
		*e = engineValue(k)
	}
	return err
}

package cli

import (
	"errors"

	"github.com/spf13/pflag"

	"github.com/btrlog/btrlog/internal/base/input"
)

// This file keeps deprecated flags and JSON keys working.

// engine is the value of --engine. Every engine means plain system calls.
type engine string

// EngineFlag defines --engine, which has no effect.
func EngineFlag(f *pflag.FlagSet) {
	e := engine("auto")
	f.Var(&e, "engine", "deprecated, and without effect: auto, plain or uring")
}

func (e *engine) Type() string   { return "string" }
func (e *engine) String() string { return string(*e) }

func (e *engine) Set(s string) error {
	if s = input.Word(s); s != "auto" && s != "plain" && s != "uring" {
		return errors.New("auto, plain or uring is needed")
	}
	*e = engine(s)
	return nil
}

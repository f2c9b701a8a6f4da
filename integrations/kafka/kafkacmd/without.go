//go:build nokafka

package kafkacmd

import (
	"context"
	"errors"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/own"
)

var errLeftOut = errors.New("this program was built with the tag nokafka")

// Command returns a hidden command that explains why this build lacks it.
func Command() *cobra.Command {
	return &cobra.Command{Use: "kafka", Hidden: true, DisableFlagParsing: true,
		RunE: func(*cobra.Command, []string) error { return errLeftOut }}
}

// Dev explains why this build lacks a gateway.
func Dev(context.Context, btrlog.Config, string, string, bool, int, func(string)) error {
	return errLeftOut
}

// Formats returns none, so this build refuses to copy a log with such objects.
func Formats() []own.Format { return nil }

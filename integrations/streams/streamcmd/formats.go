//go:build !nostreams

package streamcmd

import (
	"github.com/btrlog/btrlog/integrations/streams/order"
	"github.com/btrlog/btrlog/integrations/streams/proof"
	"github.com/btrlog/btrlog/own"
)

// Formats says how to copy and verify groups and proofs.
func Formats() []own.Format { return []own.Format{order.Format(), proof.Format()} }

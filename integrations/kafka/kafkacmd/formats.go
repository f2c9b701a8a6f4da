//go:build !nokafka

package kafkacmd

import (
	"github.com/btrlog/btrlog/integrations/kafka"
	"github.com/btrlog/btrlog/own"
)

// Formats says how to copy and verify the gateway's logs.
func Formats() []own.Format { return []own.Format{kafka.Format()} }

package meta

import (
	"fmt"
	"strings"

	"github.com/btrlog/btrlog/internal/protocol"
)

// The beginning of an open's nonce tells the nodes and other clients why the log was opened. Only
// this file knows these prefixes, and docs/format/RECORD.md lists them.

// Purpose is the reason for an open.
type Purpose uint8

// The purposes.
const (
	// ForUser is an open by a new writer or an operator, or the fence of a deletion.
	ForUser Purpose = iota
	// ForReopen is an open by a live writer of its own log. To the protocol it is like any other.
	// Epoch 1 has no earlier writer, so there it only records the nodes of a new log.
	ForReopen
	// ForMaintenance appends nothing, and leaves the log's last user on record (P16).
	ForMaintenance
	// ForDiscard is maintenance to which a displaced writer gives way for a moment.
	ForDiscard
)

var prefixes = [...]string{
	ForUser:        "",
	ForReopen:      "reopen-",
	ForMaintenance: "maintenance-",
	ForDiscard:     "maintenance-discard-",
}

// Nonce returns the nonce of an open. The argument comes from Catalog.Nonce.
func (p Purpose) Nonce(random string) string { return prefixes[p] + random }

// IsMaintenance reports whether the log's last user may take the log back from such an open.
func (p Purpose) IsMaintenance() bool { return p == ForMaintenance || p == ForDiscard }

// PurposeOf returns the purpose that a nonce names.
func PurposeOf(nonce string) Purpose {
	p := ForDiscard
	for !strings.HasPrefix(nonce, prefixes[p]) {
		p--
	}
	return p
}

// Purpose returns why the log's present epoch was acquired.
func (r *LogRecord) Purpose() Purpose { return PurposeOf(r.OpenNonce) }

// Resumption is a client's effort to go on after its writer of an epoch has ended. It may take
// several opens, which are all ForUser.
type Resumption struct {
	Epoch  protocol.Epoch
	Client string // from Catalog.Nonce
}

// Nonce returns the nonce of such an open. Set spent if an earlier one has succeeded.
func (r Resumption) Nonce(random string, spent bool) string {
	if spent {
		return r.prefix("resumed") + r.Client + "-" + random
	}
	return r.prefix("resumes") + r.Client + "-" + random
}

// Made reports whether a nonce comes from r.Nonce.
func (r Resumption) Made(nonce string) bool {
	return strings.HasPrefix(nonce, r.Nonce("", false)) || strings.HasPrefix(nonce, r.Nonce("", true))
}

// IsUnspent reports whether a nonce is that of any client's open which resumes the same epoch, and
// before which no such open has succeeded.
func (r Resumption) IsUnspent(nonce string) bool {
	return strings.HasPrefix(nonce, r.prefix("resumes"))
}

func (r Resumption) prefix(word string) string { return fmt.Sprintf("%s-%d-", word, r.Epoch) }

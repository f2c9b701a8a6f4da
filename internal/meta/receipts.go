package meta

import (
	"context"
	"errors"
	"regexp"
	"strings"
	"time"

	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore"
)

// A mirror is only a reader of its source, which would thus not know that it has copies. So each
// mirror leaves a receipt there, from which a revocation learns whether it has reached them. That
// needs no format level, because older releases ignore the directory.

const (
	// RevocationsName is a key that no store has. A node that checks credentials answers it with
	// the revocations of its policy, to all who may read some log.
	RevocationsName = "revocations.json"
	// MaxReceiptBytes limits a receipt.
	MaxReceiptBytes = 4 << 10
	// ReceiptLasts is how long a mirror counts after its last receipt.
	ReceiptLasts = 7 * 24 * time.Hour

	receiptDir = "receipts/"
)

// receiptKey has the id of the mirror's own log, which the source's other readers do not know.
var receiptKey = regexp.MustCompile(`^` + receiptDir + `mirror-[0-9a-f]{16}\.json$`)

// IsReceipt reports whether a key below the root is that of a receipt.
func IsReceipt(path string) bool { return receiptKey.MatchString(path) }

// Receipt says which revocations of this cluster a mirror has seen.
type Receipt struct {
	Mirror string `json:"mirror"` // the name of its own log
	Target string `json:"target"` // the id of the cluster that has the copies
	Place  string `json:"place"`  // the same in words
	// Revision is that of the policy. Unless Problem says why not, the target refuses all that it
	// does.
	Revision int64  `json:"revision"`
	Problem  string `json:"problem,omitempty"`
	// Scope is the prefix of the logs that the mirror's credential covers. From level 7 on, the
	// node fills it in, so that the mirror of one tenant cannot answer for another's.
	Scope string `json:"scope,omitempty"`

	Stored time.Time `json:"-"` // on the store's clock, or zero
}

// StoreReceipt replaces the receipt of the mirror whose own log has the given id. Errors:
// ErrUnavailable.
func (c *Catalog) StoreReceipt(ctx context.Context, id protocol.LogID, r Receipt) error {
	key := c.cfg.Root + receiptDir + "mirror-" + id.String() + jsonSuffix
	_, err := c.storeBeside(ctx, key, r, objstore.Always())
	return err
}

// Receipts returns the latest receipt of each mirror that reads this cluster. Through a node it
// needs the right "admin". Errors: ErrUnavailable.
func (c *Catalog) Receipts(ctx context.Context) (all []Receipt, _ error) {
	at := map[[3]string]int{}
	for object, err := range objstore.All(ctx, c.store, c.cfg.Root+receiptDir) {
		if err != nil {
			return nil, operation{op: "list", object: "the mirrors' receipts"}.err(ErrUnavailable, err)
		}
		expired := !object.Modified.IsZero() && c.cfg.Now().Sub(object.Modified) > ReceiptLasts
		if expired || !IsReceipt(strings.TrimPrefix(object.Key, c.cfg.Root)) {
			continue
		}
		r := Receipt{Stored: object.Modified}
		if err := c.loadJSON(ctx, object.Key, MaxReceiptBytes, &r); errors.Is(err, ErrUnavailable) {
			return nil, err
		} else if err != nil || CheckOpener(r.Mirror+r.Place+r.Problem) != nil {
			continue
		}
		// A mirror whose own log was deleted and created again has two.
		mirror := [3]string{r.Mirror, r.Target, r.Scope}
		if i, seen := at[mirror]; !seen {
			at[mirror] = len(all)
			all = append(all, r)
		} else if r.Stored.After(all[i].Stored) {
			all[i] = r
		}
	}
	return all, nil
}

// Revocations is the part of a policy that a mirror carries; see auth.Policy.Revocations.
type Revocations struct {
	auth.Policy
	Revision int64 `json:"revision"` // zero if the cluster has never had credentials
}

// LoadRevocations needs only the right to read, if the nodes answer RevocationsName. Errors: those
// of LoadPolicy.
func (c *Catalog) LoadRevocations(ctx context.Context) (r Revocations, _ error) {
	err := c.loadJSON(ctx, c.cfg.Root+RevocationsName, maxPolicyBytes, &r)
	if !errors.Is(err, ErrNotFound) && !errors.Is(err, objstore.ErrDenied) {
		return r, err
	}
	p, err := c.LoadPolicy(ctx)
	return Revocations{Policy: p.Policy, Revision: p.Revision}, err
}

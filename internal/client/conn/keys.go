package conn

import (
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/client/encrypt"
	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// keyReloadInterval is how often a Client rereads its key file.
const keyReloadInterval = time.Second

// watchKeys rereads the key file until the client closes, so that appends never have to read the
// file.
func (c *Conn) watchKeys() {
	if c.Config.Keys == nil || !c.Config.Keys.HasFile() {
		return
	}
	c.Transport.Go(func() {
		for retry.Sleep(c.Ctx, keyReloadInterval) == nil {
			if err := c.Config.Keys.Reload(); err != nil {
				c.Log.Repeat(slog.LevelWarn, "keys", "btrlog: cannot reload the key file; keeping the old keys",
					"error", err)
			}
		}
	})
}

// CheckKeys returns ErrKey unless the client's keys fit the log. A client with keys refuses an
// unencrypted log. Otherwise whoever can change the metadata could turn the encryption off.
func (c *Conn) CheckKeys(rec *meta.LogRecord) error {
	var why error
	need := rec.Options.KeyRing
	have := c.KeyRingID()
	switch {
	case need == have:
		return nil
	case have == 0:
		why = fmt.Errorf("the log is encrypted with key ring %v, and this client has no keys", need)
	case need == 0:
		why = errors.New("the log is not encrypted, and a client with keys uses only encrypted logs")
	default:
		why = fmt.Errorf("the log is encrypted with key ring %v, and this client has key ring %v", need, have)
	}
	return &failure.Error{Kind: failure.ErrKey, Log: rec.Name, Err: why}
}

// Decrypter returns nil if the client has no keys.
func (c *Conn) Decrypter(id protocol.LogID) *encrypt.Decrypter {
	if c.Config.Keys == nil {
		return nil
	}
	return c.Config.Keys.Decrypter(encrypt.Records(id))
}

// KeyRingID returns zero if the client has no keys, which is also how an unencrypted log is
// recorded.
func (c *Conn) KeyRingID() protocol.KeyRingID {
	if c.Config.Keys == nil {
		return 0
	}
	return c.Config.Keys.Keys().Ring
}

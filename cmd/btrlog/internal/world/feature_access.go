package world

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/auth"
)

const (
	// The tenant has a certificate of its own name, and a token.
	tenant      = "acme"
	tokenHolder = "acme-token"
	tenantLog   = tenant + ".a"
	// bannedWithin is more than the nodes need to learn of a revocation.
	bannedWithin = 15 * time.Second
)

func tenantGrant() auth.Grant {
	return auth.Grant{Tenant: tenant, Ops: parsed(auth.ParseOps("read,append,create,trim,delete"))}
}

func accessFeatures() []feature {
	revoke := func(path, holder string) command {
		return command{path: path, generate: func(d *dice) string {
			return words("./credentials/"+holder, d.maybe("--undo"))
		}}
	}
	return []feature{{
		name: "tenants",
		fits: func(s setup) bool { return s.secure },
		prologue: func(d *dice) []string {
			return []string{inEast(words("log create", d.newLog(tenantLog))), words("append alice east", tenantLog)}
		},
		logs: []string{tenantLog},
		actions: []action{{
			name:     "knock",
			generate: func(d *dice) string { return words(d.region(), d.pick(tenant, tokenHolder)) },
			run:      knock,
			probes:   true,
		}},
		commands: []command{
			revoke("cert revoke", tenant),
			revoke("token revoke", tokenHolder),
			{path: "tenant set", generate: func(d *dice) string {
				return words(tenant, d.pick("--disable", "--enable", "--enable", "--logs=1", "--logs=0"))
			}},
		},
	}}
}

// knock is "knock REGION HOLDER". The nodes must refuse the holder if and only if operators have
// said so.
func knock(w *world, l line) {
	r, holder := w.region(l.word(0)), l.word(1)
	began := time.Now()
	revocation, revocationSettled := w.lastWord(r, func(c *call) bool {
		return strings.HasSuffix(c.path, " revoke") && c.line.word(2) == "./credentials/"+holder
	})
	setting, settingSettled := w.lastWord(r, func(c *call) bool {
		return c.path == "tenant set" && !c.line.has("logs")
	})
	banned := revocation != nil && !revocation.line.has("undo") || setting != nil && setting.line.has("disable")

	w.sleep(bannedWithin)
	err := w.listAs(r, holder)
	w.note("  %s: %v", holder, err)
	switch {
	case !revocationSettled, !settingSettled, !w.calmSince(began):
	case banned && !errors.Is(err, btrlog.ErrDenied):
		w.fail(Truth, "operators have banned %s, but its request ends with: %v", holder, err)
	case !banned && err != nil && !w.wasBannedOutside(r, holder):
		w.fail(Recovery, "nobody has banned %s, but: %v", holder, err)
	}
}

// wasBannedOutside reports whether a mirror may have brought a ban from another region. The ban's
// end follows only while that mirror runs.
func (w *world) wasBannedOutside(r *region, holder string) bool {
	return slices.ContainsFunc(w.calls, func(c *call) bool {
		revokes := strings.HasSuffix(c.path, " revoke") && c.line.word(2) == "./credentials/"+holder
		return c.region != r && (revokes && !c.line.has("undo") || c.path == "tenant set" && c.line.has("disable"))
	})
}

func (w *world) listAs(r *region, holder string) error {
	p := w.newProcess(holder, r)
	defer p.kill()
	ctx, cancel := context.WithTimeout(p.ctx, userPatience)
	defer cancel()
	cfg := btrlog.Config{Logger: p.logger(), Credentials: btrlog.Credentials{Dir: w.credentials(holder)}}
	for _, m := range r.machines {
		cfg.Nodes = append(cfg.Nodes, m.address())
	}
	client, err := btrlog.Connect(ctx, cfg)
	if err != nil {
		return err
	}
	defer func() { _ = client.Close() }() // it has written nothing

	for _, err := range client.Logs(ctx, tenant+".") {
		if err != nil {
			return err
		}
	}
	return nil
}

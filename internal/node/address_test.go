package node

import (
	"net"
	"testing"

	"github.com/btrlog/btrlog/internal/meta"
)

func TestTheFormsOfAnAdvertisedAddress(t *testing.T) {
	for given, want := range map[string]string{
		"db1":            "db1:4460",
		"db1:5460":       "db1:5460",
		"fd00::3":        "[fd00::3]:4460",
		"[fd00::3]":      "[fd00::3]:4460",
		"[fd00::3]:5460": "[fd00::3]:5460",
	} {
		cfg := Config{Advertise: given}
		if got, err := cfg.advertised(&net.UDPAddr{}, 4460); err != nil || got != want {
			t.Errorf("%s gives %s, want %s: %v", given, got, want, err)
		}
	}
}

func TestWhichAddressesAreUseless(t *testing.T) {
	for _, c := range []struct {
		own, peer string
		state     meta.NodeState
		isUseless bool
	}{
		{own: "10.0.0.1:4460", peer: "10.0.0.2:4460"},
		{own: "db1:4460", peer: "db2:4460"},
		{own: "127.0.0.1:4460", peer: "localhost:4470"},
		{own: "127.0.0.1:4460", peer: "10.0.0.2:4460", state: meta.Retired},
		{own: "127.0.1.1:4460", peer: "10.0.0.2:4460", isUseless: true},
		{own: "[::1]:4460", peer: "db2:4460", isUseless: true},
		{own: "0.0.0.0:4460", peer: "127.0.0.1:4470", isUseless: true},
		{own: "[::]:4460", peer: "10.0.0.2:4460", isUseless: true},
		{own: "4460:4460", peer: "10.0.0.2:4460", isUseless: true},
		{own: "224.0.0.1:4460", peer: "10.0.0.2:4460", isUseless: true},
	} {
		why := whyUseless(c.own, []meta.NodeRecord{{ID: "n2", UDP: c.peer, State: c.state}})
		if (why != "") != c.isUseless {
			t.Errorf("%s beside %s: %q", c.own, c.peer, why)
		}
	}
}

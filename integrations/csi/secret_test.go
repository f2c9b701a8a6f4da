package csi

import (
	"slices"
	"testing"
)

func TestASecretFromFilesThatWindowsHasSaved(t *testing.T) {
	s := secret{tenantKey: "\xff\xfea\x00b\x00\r\x00\n\x00", "cluster.west.nodes": "\ufeffw1:4460,w2:4460\r\n"}
	if got := s.prefix(); got != "ab." {
		t.Errorf("the prefix is %q", got)
	}
	dir := t.TempDir()
	if err := s.store(dir); err != nil {
		t.Fatal(err)
	}
	all, err := Cluster{}.listed(dir)
	if err != nil || len(all) != 2 || !slices.Equal(all[1].Nodes, []string{"w1:4460", "w2:4460"}) {
		t.Errorf("the clusters are %+v, %v", all, err)
	}
}

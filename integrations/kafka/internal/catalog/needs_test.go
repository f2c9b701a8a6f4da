package catalog

import (
	"strings"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/own"
)

func TestOffsetsNeedTopicsAndTopicsNeedPartitions(t *testing.T) {
	ours := btrlog.Mark{Kind: Kind}
	logs := []btrlog.LogInfo{
		{Name: "shop" + suffix, Mark: ours},
		{Name: (&Catalog{Name: "shop"}).GroupLog(0), Mark: ours},
		{Name: (&Catalog{Name: "shop"}).GroupLog(1)},
		{Name: "shop-7f-0", Mark: ours},
		{Name: "shop-acme-7e-0"},
		{Name: "shop-files" + suffix, Mark: btrlog.Mark{Kind: "mount"}},
		{Name: "other-7f-0", Mark: ours},
	}
	want := map[string]string{
		"shop-catalog":  "shop-7f-0 shop-acme-7e-0",
		"shop-groups-0": "shop-catalog shop-7f-0 shop-acme-7e-0",
		"shop-groups-1": "shop-catalog shop-7f-0 shop-acme-7e-0",
	}
	for _, log := range logs {
		need, err := Needs(t.Context(), own.Site{Info: log})
		if err != nil {
			t.Fatal(err)
		}
		var needed []string
		for _, other := range logs {
			if need != nil && strings.HasPrefix(other.Name, need.Prefix) && need.Match(other) {
				needed = append(needed, other.Name)
			}
		}
		if got := strings.Join(needed, " "); got != want[log.Name] {
			t.Errorf("%s needs %q; want %q", log.Name, got, want[log.Name])
		}
	}
}

func TestDecisionsNeedRecordsWithAndWithoutMarks(t *testing.T) {
	for _, mark := range []btrlog.Mark{{Kind: Kind}, {}} {
		decisions := btrlog.LogInfo{Name: "shop" + transactionsSuffix, Mark: mark}
		records := btrlog.LogInfo{Name: "shop-" + strings.Repeat("7f", 16) + "-0", Mark: mark}

		need, err := Needs(t.Context(), own.Site{Info: decisions})
		if err != nil {
			t.Fatal(err)
		}
		if need == nil || !strings.HasPrefix(records.Name, need.Prefix) || !need.Match(records) {
			t.Fatalf("with the mark %q, decisions do not wait for records", mark.Kind)
		}
		if need.Match(btrlog.LogInfo{Name: "shop-orders"}) {
			t.Errorf("with the mark %q, decisions wait for a log that is no partition", mark.Kind)
		}
	}
}

package catalog

import (
	"bytes"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/kafka/internal/table"
)

func TestTheCopyOfACatalogStaysExtended(t *testing.T) {
	rename, err := Renamer("a"+suffix, "b"+suffix)
	if err != nil {
		t.Fatal(err)
	}
	record := table.Encode(table.Changes{extendedKey: true})[0]
	if copied, err := rename(btrlog.Record{LSN: 1, Data: record}); err != nil || !bytes.Equal(copied, record) {
		t.Errorf("the copy has %q, %v", copied, err)
	}
}

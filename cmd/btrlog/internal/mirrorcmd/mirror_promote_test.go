package mirrorcmd

import (
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog/integrations/mirror"
)

func TestADeletedLogHasNoHomeToFence(t *testing.T) {
	for _, deleted := range []bool{false, true} {
		var out strings.Builder
		err := printPromoted(&out, []mirror.Promoted{{Log: "orders", Deleted: deleted}}, nil, time.Now(), false)
		if err != nil || strings.Contains(out.String(), "NOT fenced") == deleted {
			t.Errorf("deleted %t: %v\n%s", deleted, err, &out)
		}
	}
}

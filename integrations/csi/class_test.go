package csi

import (
	"testing"
	"time"

	"github.com/btrlog/btrlog/lab/rig/spellings"
)

func TestSpellingsInAStorageClass(t *testing.T) {
	spellings.Durations.Check(t, "keepFor", func(text string) (time.Duration, error) {
		c, err := parseClass(map[string]string{"keepFor": text})
		return c.KeepFor, err
	})
	spellings.Booleans.Check(t, "encrypted", func(text string) (bool, error) {
		c, err := parseClass(map[string]string{"encrypted": text})
		return c.Encrypted, err
	})
	spellings.Booleans.Check(t, "syncWrites", func(text string) (bool, error) {
		c, err := parseClass(map[string]string{"syncWrites": text})
		return c.SyncWrites, err
	})
}

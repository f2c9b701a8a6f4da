package logcmd

import (
	"reflect"
	"testing"

	"github.com/btrlog/btrlog"
)

// Only the deprecated options have no key of their own.
func TestEveryOptionHasAKey(t *testing.T) {
	for _, option := range reflect.VisibleFields(reflect.TypeFor[btrlog.LogOptions]()) {
		_, ok := reflect.TypeFor[optionKeys]().FieldByName(option.Name)
		if !ok && option.IsExported() && option.Name != "N" && option.Name != "Qw" {
			t.Errorf("optionKeys lacks %s", option.Name)
		}
	}
}

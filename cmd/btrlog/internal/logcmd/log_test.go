package logcmd

import (
	"reflect"
	"testing"

	"github.com/btrlog/btrlog"
)

func TestEveryOptionHasAKey(t *testing.T) {
	for _, option := range reflect.VisibleFields(reflect.TypeFor[btrlog.LogOptions]()) {
		_, ok := reflect.TypeFor[optionKeys]().FieldByName(option.Name)
		if !ok && option.IsExported() {
			t.Errorf("optionKeys lacks %s", option.Name)
		}
	}
}

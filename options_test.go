package btrlog

import (
	"reflect"
	"slices"
	"testing"
	"time"
)

// An option that exchange lacks would be accepted, and then silently ignored.
func TestEveryLogOptionReachesTheRecord(t *testing.T) {
	elsewhere := []string{"Survive", "Nodes"} // placement reads these

	for _, option := range reflect.VisibleFields(reflect.TypeFor[LogOptions]()) {
		if !option.IsExported() || slices.Contains(elsewhere, option.Name) {
			continue
		}

		var given LogOptions
		want := reflect.ValueOf(&given).Elem().FieldByIndex(option.Index)
		switch {
		case want.Kind() == reflect.Bool:
			want.SetBool(true)
		case want.Kind() == reflect.String:
			want.SetString("other")
		case want.CanUint():
			want.SetUint(7)
		default:
			want.SetInt(7 * int64(time.Second))
		}

		got := reflect.ValueOf(logOptions(given.options())).FieldByIndex(option.Index)
		if !got.Equal(want) {
			t.Errorf("%s comes back as %v, want %v; add it to exchange in options.go", option.Name, got, want)
		}
	}
}

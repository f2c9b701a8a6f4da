package cluster

import (
	"fmt"
	"reflect"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/client"
)

// Private returns the address of an unexported field of the struct that v points to. The product
// therefore needs no hooks for tests. It panics unless the field exists and has the type T.
func Private[T any](v any, name string) *T {
	field := reflect.ValueOf(v).Elem().FieldByName(name)
	if !field.IsValid() || field.Type() != reflect.TypeFor[T]() {
		panic(fmt.Sprintf("%T has no field %s of the type %v", v, name, reflect.TypeFor[T]()))
	}
	return (*T)(field.Addr().UnsafePointer())
}

// Inner returns the machinery behind a client.
func Inner(c *btrlog.Client) *client.Client { return *Private[*client.Client](c, "inner") }

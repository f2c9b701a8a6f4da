package btrlog_test

import (
	"fmt"
	"reflect"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/client"
)

// private returns the address of an unexported field of the struct that v points to. The product
// therefore needs no hooks for tests. It panics unless the field exists and has the type T.
func private[T any](v any, name string) *T {
	field := reflect.ValueOf(v).Elem().FieldByName(name)
	if !field.IsValid() || field.Type() != reflect.TypeFor[T]() {
		panic(fmt.Sprintf("%T has no field %s of the type %v", v, name, reflect.TypeFor[T]()))
	}
	return (*T)(field.Addr().UnsafePointer())
}

// innerOf returns the machinery behind a client.
func innerOf(c *btrlog.Client) *client.Client { return *private[*client.Client](c, "inner") }

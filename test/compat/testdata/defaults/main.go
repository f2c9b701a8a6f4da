// This program prints the defaults that a user of the Go API gets, one on each line. After its
// first line it waits for input. By then the nodes must be down.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"reflect"
	"strings"
	"time"

	"github.com/btrlog/btrlog"
)

func main() {
	ctx := context.Background()
	nodes := strings.Split(os.Getenv("BTRLOG_NODES"), ",")
	client, err := btrlog.Connect(ctx, btrlog.Config{Nodes: nodes, Timeout: time.Minute})
	must(err)
	info, err := client.Create(ctx, "defaults", btrlog.LogOptions{})
	must(err)
	w, err := client.OpenWriter(ctx, "defaults", btrlog.WriterOptions{})
	must(err)
	for field, value := range fields(info.Options) {
		fmt.Printf("LogOptions.%s %v\n", field, value)
	}
	fmt.Println("WriterInfo.Window", w.Info().Window)

	_, err = os.Stdin.Read(make([]byte, 1))
	must(err)
	taken := 0
	for record := make([]byte, 1<<20); ; taken++ {
		if _, err := w.TryAppend(record); errors.Is(err, btrlog.ErrWindowFull) {
			break
		} else {
			must(err)
		}
	}
	fmt.Println("WriterOptions.WindowBytes", taken, "MiB")
}

func fields(options any) map[string]any {
	all, v := map[string]any{}, reflect.ValueOf(options)
	for _, f := range reflect.VisibleFields(v.Type()) {
		if f.IsExported() {
			all[f.Name] = v.FieldByIndex(f.Index).Interface()
		}
	}
	return all
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

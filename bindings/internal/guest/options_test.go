package guest

import (
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/lab/rig/spellings"
)

// readerOf returns a function that sets an option, and returns what its field then holds.
func readerOf[T any](options fields, name string) func(string) (T, error) {
	return func(text string) (T, error) {
		err := options.parse([][2]string{{name, text}})
		field := reflect.Indirect(reflect.ValueOf(options[name]).Elem())
		return field.Convert(reflect.TypeFor[T]()).Interface().(T), err
	}
}

func TestSpellingsOfOptions(t *testing.T) {
	for _, options := range []fields{
		clientOptions(new(btrlog.Config), nil, nil),
		logOptions(new(btrlog.LogOptions)),
		markOptions(new(btrlog.Mark)),
		updateOptions(&btrlog.LogUpdate{Resize: new(btrlog.Resize)}),
		holdOptions(new(btrlog.Hold)),
		writerOptions(new(btrlog.WriterOptions)),
		new(ownership).fields(),
	} {
		for name, field := range options {
			switch field.(type) {
			case *time.Duration, **time.Duration:
				spellings.Durations.Check(t, name, readerOf[time.Duration](options, name))
			case *bool:
				spellings.Booleans.Check(t, name, readerOf[bool](options, name))
			}
			if strings.Contains(name, "bytes") {
				spellings.Sizes.Check(t, name, readerOf[int64](options, name))
			}
		}
	}
}

func TestPlainNumbersKeepTheirMeaning(t *testing.T) {
	options := writerOptions(new(btrlog.WriterOptions))
	numbers := spellings.Table[int64]{Accepted: map[string]int64{"-1": -1, "+5": 5, "010": 10}}
	numbers.Check(t, "retain_bytes", readerOf[int64](options, "retain_bytes"))

	numbers.Refused = []string{"1KiB"}
	numbers.Check(t, "retain_records", readerOf[int64](options, "retain_records"))
}

func TestOptionsOfSeveralClusters(t *testing.T) {
	clusters, rest, err := takeClusters([][2]string{
		{"cluster.west.1.nodes", "a:1,b:1"}, {"zone", "z"}, {"cluster.east.store", "file:///e"},
		{"cluster.west.1.root", "r"},
	})
	want := []btrlog.Cluster{
		{Name: "west.1", Nodes: []string{"a:1", "b:1"}, Root: "r"},
		{Name: "east", StoreURL: "file:///e"},
	}
	if err != nil || !reflect.DeepEqual(clusters, want) || len(rest) != 1 {
		t.Errorf("got %+v and %q: %v", clusters, rest, err)
	}

	for _, name := range []string{
		"cluster.nodes", "cluster.east.zone", "cluster.", "cluster..nodes", "cluster.east.nodes", "cluster.east.store",
		"cluster.esat.root",
	} {
		options := [][2]string{{"cluster.east.nodes", "a:1"}, {name, "x"}}
		if _, _, err := takeClusters(options); !is(err, btrlog.ErrInvalid) {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

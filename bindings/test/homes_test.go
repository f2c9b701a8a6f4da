package test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// connectToBoth uses the language's own way to list clusters. C and C++ have only the options.
func (d driver) connectToBoth(east, west nodes) {
	if d.language == "c" || d.language == "cpp" {
		d.do(fmt.Sprintf("connect timeout 60000ms cluster.east.nodes %s cluster.west.nodes %s", east.list, west.list))
		return
	}
	d.do(fmt.Sprintf("connect-both %s %s", east.list, west.list))
}

func TestEachLanguageFindsItsLogsNewHome(t *testing.T) {
	east := startNodes(t, nil)
	west := startGroup(t, nil)
	var drivers []driver
	for _, language := range []string{"c", "cpp", "rust", "python", "java"} {
		d := startDriver(t, language)
		d.connectToBoth(east, west)
		d.do("create @", "writer @", "reader @", appendBytes(100, patiently), syncTo(1, patiently))
		drivers = append(drivers, d)
	}

	east.btrlog(t, "mirror", "switch", "--to-nodes", west.list)
	for _, d := range drivers {
		wait.For(t, "the reader to end", func() bool {
			_, failure := d.try("tail")
			return failure.Kind != ""
		})
		d.fails("tail", "fenced", "its home is cluster west")
		// An append that came too early would stay undecided, which a dropped writer announces.
		wait.For(t, "the writer to name the new home", func() bool {
			_, failure := d.try("trim 1")
			return strings.Contains(failure.Message, "its home is cluster west")
		})
		d.fails(appendBytes(1, patiently), "fenced", "its home is cluster west")

		d.do("writer @", "reader @")
		d.returnsLSN(appendBytes(200, patiently), 2)
		d.do(syncTo(2, patiently))
		d.reads(1, 100)
		d.reads(2, 200)
	}
}

package nodecmd

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/cli/ca"
)

// devZones is a directory with the file "count", which holds the number of zones. It is a
// directory so that a crash leaves no temporary file among the cluster's entries.
const devZones = "zones"

// keepZones determines the number of zones, and stores it. Nodes that came back in other zones, or
// in none, would break the placement of their logs.
func (o *devFlags) keepZones(chosen bool) error {
	dir := filepath.Join(o.dir, devZones)
	file := filepath.Join(dir, "count")
	text, err := os.ReadFile(file)
	switch {
	case errors.Is(err, fs.ErrNotExist) && o.zones == 0:
		return nil
	case errors.Is(err, fs.ErrNotExist) && o.zones > o.nodes:
		return cli.Usagef("--zones is %d, but there are %d nodes; add some with --nodes", o.zones, o.nodes)
	case errors.Is(err, fs.ErrNotExist):
		return ca.WriteFiles(dir, ca.File{Name: "count", Content: fmt.Appendln(nil, o.zones)})
	case err != nil:
		return err
	}
	have, err := strconv.Atoi(strings.TrimSpace(string(text)))
	if err != nil || have < 1 {
		return fmt.Errorf("%s does not hold a number of zones", cli.Absolute(file))
	}
	if chosen && o.zones != have {
		return cli.Hint(fmt.Errorf("directory %s holds %s, --zones is %d", cli.Absolute(o.dir),
			cli.Plural(int64(have), "zone"), o.zones),
			"leave --zones out, or choose another directory with --dir")
	}
	o.zones = have
	return nil
}

package cli

import (
	"fmt"
	"io"
	"runtime"
	"runtime/debug"
	"strings"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/base/release"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/lst"
)

// Versions is the output of 'btrlog version'. Two programs can communicate if their ranges of wire
// versions overlap. A program reads its own data formats and all older ones.
type Versions struct {
	Version    string `json:"version"` // the release
	Revision   string `json:"revision,omitempty"`
	Go         string `json:"go"`
	Platform   string `json:"platform"`
	Wire       int    `json:"wire_version"`
	WireOldest int    `json:"wire_oldest"`
	// Level and LevelOldest are the newest and oldest format levels that the program supports.
	Level       release.Level `json:"format_level"`
	LevelOldest release.Level `json:"format_level_oldest"`

	Metadata int `json:"metadata_format"`
	Archive  int `json:"archive_format"`
	Storage  int `json:"lst_format"`
}

// ReadVersions returns the versions of this program.
func ReadVersions() Versions {
	v := Versions{Version: release.Version, Go: runtime.Version(), Platform: runtime.GOOS + "/" + runtime.GOARCH,
		Level: release.Newest, LevelOldest: release.Oldest, Wire: wire.Version, WireOldest: wire.OldestVersion,
		Metadata: meta.FormatVersion, Archive: archive.FormatVersion, Storage: lst.FormatVersion}
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return v
	}
	if m := info.Main; m.Sum != "" { // "go install" knows the commit only from the module's version
		if i := strings.LastIndexByte(m.Version, '-'); len(m.Version)-i == len("-0123456789ab") {
			v.Revision = m.Version[i+1:]
		}
	}
	for _, s := range info.Settings {
		switch {
		case s.Key == "vcs.revision":
			v.Revision = s.Value + v.Revision
		case s.Key == "vcs.modified" && s.Value == "true":
			v.Revision += "+modified"
		}
	}
	return v
}

func (v Versions) print(w io.Writer) error {
	return Table(w, func(w io.Writer) {
		row := func(key, format string, args ...any) { fmt.Fprintf(w, key+"\t"+format+"\n", args...) }
		row("btrlog", "%s", v.Version)
		if v.Revision != "" {
			row("revision", "%s", v.Revision)
		}
		row("wire protocol", "%d (speaks %d to %d)", v.Wire, v.WireOldest, v.Wire)
		row("format level", "%d (works at %d to %d)", v.Level, v.LevelOldest, v.Level)
		row("metadata format", "%d", v.Metadata)
		row("archive format", "%d", v.Archive)
		row("lst format", "%d", v.Storage)
		row("go", "%s, %s", v.Go, v.Platform)
	})
}

// VersionCommand returns the command 'btrlog version'.
func VersionCommand() *cobra.Command {
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "version",
		Short: "Print the version of the program, its protocol and its formats",
		Example: `  btrlog version
  btrlog version --json | jq .wire_version`,
		Args: NoArgs,
	}
	JSONFlag(cmd, &asJSON, "the versions as one JSON object")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if asJSON {
			return PrintJSON(cmd.OutOrStdout(), ReadVersions())
		}
		return ReadVersions().print(cmd.OutOrStdout())
	}
	return cmd
}

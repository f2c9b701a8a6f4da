package build

import (
	_ "embed"
	"os"
	"strings"
)

//go:embed tags.env
var tagsFile string

// These are sets of build tags. The file tags.env explains each.
var (
	Full      = tagSet("TAGS_FULL")
	OnlyS3    = tagSet("TAGS_ONLY_S3")
	NoClouds  = tagSet("TAGS_NO_CLOUDS")
	OnlyKafka = tagSet("TAGS_ONLY_KAFKA")
	Small     = tagSet("TAGS_SMALL")
	Simulated = tagSet("TAGS_SIMULATED")
)

func tagSet(name string) string {
	for line := range strings.Lines(tagsFile) {
		if value, found := strings.CutPrefix(line, name+"="); found {
			return os.Expand(strings.TrimSpace(value), tagSet)
		}
	}
	panic("tags.env has no set " + name)
}

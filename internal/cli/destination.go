package cli

import (
	"net/url"
	"regexp"
	"strings"

	"github.com/spf13/cobra"

	"github.com/btrlog/btrlog/internal/base/input"
)

// Destination is a directory for plain files, or an object store. Exactly one field is set.
type Destination struct {
	Directory string
	StoreURL  string
}

// schemeAtStart matches what may be the scheme of a URL, and a slash if one follows.
var schemeAtStart = regexp.MustCompile(`^([A-Za-z][A-Za-z0-9+.-]+):(/?)`)

// looksLikeURL also holds for a URL that lacks slashes, such as s3:/bucket or s3:bucket. It does
// not hold for a directory such as lake-12:00.
func looksLikeURL(s string) bool {
	match := schemeAtStart.FindStringSubmatch(s)
	if match == nil {
		return strings.Contains(s, "://")
	}
	scheme := strings.ToLower(match[1])
	return match[2] != "" || scheme == "file" || clouds[scheme].form != "" || otherNames[scheme] != ""
}

// ReadDestination reads a flag that takes a path as other paths are read, or a URL as --store is
// read. A file URL names a directory for plain files, not a store.
func ReadDestination(cmd *cobra.Command, flag string) (Destination, error) {
	typed := input.Trim(cmd.Flag(flag).Value.String())
	r := reading{
		// Release 0.3.0 wrote to this directory, whatever the text looked like.
		literal: strings.TrimPrefix(typed, "file://"),
		meant:   input.Unquote(typed),
		from:    source{FromFlag, "--" + flag},
	}
	if r.meant == "" {
		return Destination{}, Usagef("give a directory or the URL of an object store with --%s", flag)
	}
	if scheme, rest, ok := strings.Cut(r.meant, "//"); ok && clouds[scheme].form != "" && !Exists(r.literal) {
		return Destination{}, Usagef("--%s: %q lacks a colon; write %s://%s, or ./%s for a directory",
			flag, r.meant, scheme, rest, r.meant)
	}
	if looksLikeURL(r.meant) {
		err := CheckStoreURL(r.meant)
		if err != nil && Exists(r.literal) && !strings.Contains(r.literal, "://") {
			return Destination{}, Usagef("--%s: %q holds data, but the value looks like a URL; nothing was changed. "+
				"Give the directory's full path", flag, Absolute(r.literal))
		}
		if err != nil {
			return Destination{}, Usagef("--%s: %w", flag, err)
		}
		u, _ := url.Parse(r.meant) // CheckStoreURL has parsed it
		if u.Scheme != "file" {
			return Destination{StoreURL: r.meant}, nil
		}
		r.meant = u.Path
	}
	directory, err := SettlePath(flag, r)
	return Destination{Directory: directory}, err
}

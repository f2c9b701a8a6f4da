package postgres

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"path"
	"regexp"
	"strings"
)

// The server sends a file whole if the parent's manifest does not list it. So a backup hides the
// files whose incremental form cannot be trusted.

var (
	// manifestEntry matches the line of a file. Its group is the path.
	manifestEntry = regexp.MustCompile(`^\{ "Path": "([^"]*)"`)
	// tablespacePath matches such a path in a tablespace. Its groups are the OID and the rest.
	tablespacePath = regexp.MustCompile(`^pg_tblspc/(\d+)/(.*)$`)
)

const (
	// manifestEnd begins the last line, which has the SHA-256 of all others.
	manifestEnd = `"Manifest-Checksum"`
	// hiddenPrefix makes a path one that the server never looks up.
	hiddenPrefix = "whole/"
)

// hideFiles copies a manifest, and changes the paths of the files that hides selects.
func hideFiles(w io.Writer, manifest io.Reader, hides func(relationFile) bool) error {
	sum := sha256.New()
	out := bufio.NewWriter(w)
	both := io.MultiWriter(out, sum)
	entries := 0
	for in := bufio.NewReader(manifest); ; {
		line, err := in.ReadBytes('\n')
		if bytes.HasPrefix(line, []byte(manifestEnd)) && entries > 0 {
			_, err := fmt.Fprintf(out, "%s: \"%x\"}\n", manifestEnd, sum.Sum(nil))
			return errors.Join(err, out.Flush())
		}
		if err == io.EOF { // A failed download may wrap io.EOF, so errors.Is would be wrong.
			return errors.New("the parent's manifest has an unknown layout; take a full backup")
		} else if err != nil {
			return err
		}

		if at := manifestEntry.FindSubmatchIndex(line); at != nil {
			entries++
			if file, ok := manifestFile(string(line[at[2]:at[3]])); ok && hides(file) {
				line = fmt.Appendf(nil, "%s%s%s", line[:at[2]], hiddenPrefix, line[at[2]:])
			}
		}
		if _, err := both.Write(line); err != nil {
			return err
		}
	}
}

func manifestFile(name string) (relationFile, bool) {
	stream := baseStream
	if m := tablespacePath.FindStringSubmatch(name); m != nil {
		stream = m[1] + ".tar"
		name = m[2]
	}
	dir, base := path.Split(name)
	return parseRelationFile(stream, dir+strings.TrimPrefix(base, incrementalPrefix))
}

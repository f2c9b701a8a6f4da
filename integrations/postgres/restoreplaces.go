package postgres

import (
	"cmp"
	"context"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

const walDir = "pg_wal"

// place is a directory that a restore fills.
type place struct {
	dir string // absolute
	// named is false if the path comes from the backup and not from the caller.
	named bool
	// stream is what is unpacked there. It is empty for the WAL's directory.
	stream string
	// link is the path in the data directory that leads there, if that needs a link.
	link string
	// advice ends an error about the directory.
	advice string
}

func (p place) blame(err error) error {
	if err == nil || p.advice == "" {
		return err
	}
	return fmt.Errorf("%w (%s)", err, p.advice)
}

// MapTablespaces turns texts of the form OLDDIR=NEWDIR into RestoreConfig.Tablespaces. Either path
// may contain an equals sign, so the locations in the plan's backup decide where OLDDIR ends.
func (s *Snapshot) MapTablespaces(
	ctx context.Context, plan RestorePlan, pairs []string, patience time.Duration,
) (map[string]string, error) {
	moves := map[string]string{}
	if len(pairs) == 0 {
		return moves, nil
	}
	contents, err := s.backupStore(patience).readContents(ctx, plan.Backup)
	if err != nil {
		return nil, err
	}
	for _, pair := range pairs {
		from, to, _ := strings.Cut(pair, "=") // If no location fits, Restore names this one.
		for i := range len(pair) - 1 {
			for _, stream := range contents.Streams {
				if pair[i] == '=' && stream.Location == filepath.Clean(pair[:i]) {
					from, to = pair[:i], pair[i+1:]
				}
			}
		}
		moves[filepath.Clean(from)] = to
	}
	return moves, nil
}

// planPlaces returns the directories of a restore, the data directory first. It checks them all,
// and creates none.
func (j *restoreJob) planPlaces() ([]place, error) {
	places := []place{{dir: j.Dir, named: true, stream: baseStream}}
	unused := maps.Clone(j.Tablespaces)
	for _, stream := range j.contents.Streams {
		if stream.Name == baseStream || stream.Name == manifestStream {
			continue
		}
		oid := strings.TrimSuffix(stream.Name, ".tar")
		if !numberPattern.MatchString(oid) {
			return nil, fmt.Errorf("the backup contains the unexpected stream %q", stream.Name)
		}

		link := filepath.Join("pg_tblspc", oid)
		if !filepath.IsAbs(stream.Location) { // from allow_in_place_tablespaces
			places = append(places, place{dir: filepath.Join(j.Dir, link), named: true, stream: stream.Name})
			continue
		}
		delete(unused, stream.Location)
		moved := j.Tablespaces[stream.Location]
		places = append(places, place{
			dir:    cmp.Or(moved, stream.Location),
			named:  moved != "",
			stream: stream.Name,
			link:   link,
			advice: fmt.Sprintf("--tablespace %s=DIR moves this tablespace", stream.Location),
		})
	}
	if len(unused) > 0 {
		return nil, fmt.Errorf("the backup has no tablespace in %q", slices.Sorted(maps.Keys(unused)))
	}
	if j.WALDir != "" {
		places = append(places, place{dir: j.WALDir, named: true, link: walDir, advice: "this is --wal-dir"})
	}

	for i := range places {
		if err := j.checkPlace(&places[i], places[:i]); err != nil {
			return nil, places[i].blame(err)
		}
	}
	return places, nil
}

// checkPlace also makes the path absolute.
func (j *restoreJob) checkPlace(p *place, earlier []place) (err error) {
	if p.dir, err = filepath.Abs(p.dir); err != nil {
		return err
	}
	if err := CheckEmpty(p.dir); err != nil {
		return err
	}

	actual := withoutLinks(p.dir)
	for _, other := range earlier {
		theirs := withoutLinks(other.dir)
		// A tablespace may lie inside the data directory. The server's backups would copy WAL
		// there.
		if isWithin(theirs, actual) || p.link == walDir && isWithin(actual, theirs) {
			return fmt.Errorf("%s overlaps %s, which the restore fills too; choose another directory", p.dir, other.dir)
		}
	}

	if j.Owner == nil {
		return nil
	}
	base, rest := existingPart(p.dir)
	return j.checkOwnership(base, withoutLinks(base), rest, p.named)
}

// existingPart splits an absolute path after its last directory that exists.
func existingPart(dir string) (base, rest string) {
	base, rest = dir, "."
	for base != "/" && !pathExists(base) {
		base, rest = filepath.Dir(base), filepath.Join(filepath.Base(base), rest)
	}
	return base, rest
}

func withoutLinks(dir string) string {
	base, rest := existingPart(dir)
	if actual, err := filepath.EvalSymlinks(base); err == nil {
		base = actual
	}
	return filepath.Join(base, rest)
}

func isWithin(path, dir string) bool {
	relative, err := filepath.Rel(dir, path)
	return err == nil && filepath.IsLocal(relative)
}

// checkOwnership takes the existing part of a path, that part without links, and the rest. A
// planted link or a forged backup could otherwise make the restore claim a directory such as
// /etc/cron.d.
func (j *restoreJob) checkOwnership(base, actual, rest string, named bool) error {
	if named && actual == base || ownsPartOf(j.Owner.Uid, actual) {
		return nil
	}
	return fmt.Errorf("%s is outside the directories of the server's user; "+
		"to give it to that user, name this exact path on the command line", filepath.Join(actual, rest))
}

// claimAll reserves the places, and links the tablespaces. Each gets the same index in j.roots.
func (j *restoreJob) claimAll(places []place) error {
	for i, p := range places {
		root, err := j.claim(p.dir, p.named)
		switch {
		case err != nil:
		case i == 0:
			err = root.Mkdir("pg_tblspc", 0o700)
		case p.link != "" && p.link != walDir:
			err = j.roots[0].Symlink(root.Name(), p.link)
		}
		if err != nil {
			return p.blame(err)
		}
	}
	return nil
}

// moveWAL replaces the unpacked pg_wal with a link to another directory. It has only a few empty
// directories, because a backup contains no WAL.
func moveWAL(data, target *os.Root) error {
	wal, err := fs.Sub(data.FS(), walDir)
	if err != nil {
		return err
	}
	err = fs.WalkDir(wal, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if !entry.IsDir() {
			return fmt.Errorf("the backup contains the unexpected file %q in %s", name, walDir)
		}
		return target.MkdirAll(name, 0o700)
	})
	if err != nil {
		return err
	}
	if err := data.RemoveAll(walDir); err != nil {
		return err
	}
	return data.Symlink(target.Name(), walDir)
}

package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/btrlog/btrlog/internal/testkit/testport"
	"github.com/btrlog/btrlog/lab/rig/process"
)

// region is a cluster, and the mirror that copies logs into it.
type region struct {
	name, address   string
	cluster, mirror *process.Process
}

// nodes returns the flag that names the region.
func (r *region) nodes() string { return " --nodes " + r.address }

// to returns the flags of a command whose logs have their home in r.
func (r *region) to(other *region) string { return r.nodes() + " --to-nodes " + other.address }

type story struct {
	terminal
	east, west *region
	writer     *process.Process
	releases   []func() // of the ports
}

func (s *story) tell(ctx context.Context) error {
	for _, chapter := range []func(context.Context) error{
		s.setUp, s.write, s.watch, s.switchOver, s.loseRegion, s.promote, s.comeBack, s.rejoin,
	} {
		if err := chapter(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (s *story) close() {
	s.killAll()
	for _, release := range s.releases {
		release()
	}
}

func (s *story) newRegion(ctx context.Context, name string) (*region, error) {
	port, release, err := testport.Take()
	if err != nil {
		return nil, err
	}
	s.releases = append(s.releases, release)
	r := &region{name: name, address: fmt.Sprint("127.0.0.1:", port)}
	return r, s.startCluster(ctx, r)
}

func (s *story) startCluster(ctx context.Context, r *region) (err error) {
	if r.cluster, err = s.start(ctx, "dev --dir "+r.name+" --listen "+r.address, process.Options{}); err != nil {
		return err
	}
	_, err = r.cluster.FirstLine(ctx)
	return err
}

func (s *story) startMirror(ctx context.Context, from, to *region) (err error) {
	to.mirror, err = s.start(ctx, "mirror run"+from.to(to), process.Options{})
	return err
}

func (s *story) setUp(ctx context.Context) (err error) {
	narrate("1. Two clusters stand for two regions, the east and the west. Each has three nodes and its own store.")
	if s.east, err = s.newRegion(ctx, "east"); err != nil {
		return err
	}
	if s.west, err = s.newRegion(ctx, "west"); err != nil {
		return err
	}
	narrate("2. Each region runs a mirror that reads the other one.")
	return errors.Join(s.startMirror(ctx, s.east, s.west), s.startMirror(ctx, s.west, s.east))
}

func (s *story) write(ctx context.Context) (err error) {
	narrate("3. A writer appends tea and cake to a new log in the east, and stays. The west gets a copy by itself.")
	if err := s.run(ctx, "log create"+s.east.nodes()+" orders", ""); err != nil {
		return err
	}
	if s.writer, err = s.start(ctx, "log append"+s.east.nodes()+" orders", process.Options{Pipes: true}); err != nil {
		return err
	}
	if _, err := fmt.Fprint(s.writer.In, "tea\ncake\n"); err != nil {
		return err
	}
	return s.runOnceReady(ctx, "log cat --lines"+s.west.nodes()+" orders", "tea\ncake\n")
}

func (s *story) watch(ctx context.Context) error {
	narrate("4. The status shows the lag, and the check says whether the west could take over.")
	if err := s.runOnceReady(ctx, "mirror status"+s.west.nodes(), "following"); err != nil {
		return err
	}
	return s.runOnceReady(ctx, "mirror check"+s.east.to(s.west), "ok")
}

func (s *story) switchOver(ctx context.Context) error {
	narrate("5. A switch moves the log's home to the west, and loses nothing.")
	if err := s.run(ctx, "mirror switch"+s.east.to(s.west), "moved"); err != nil {
		return err
	}
	narrate("6. The old writer tries to append coffee. It ends with an error that names the new home.")
	_, _ = fmt.Fprintln(s.writer.In, "coffee") // it may have noticed the switch, and ended already
	_ = s.writer.In.Close()
	failure := s.writer.Wait()
	showOutput(s.writer.Stderr())
	if failure == nil || !strings.Contains(s.writer.Stderr(), s.west.address) {
		return errors.New("the old writer has not learned of the new home")
	}
	narrate("7. A writer in the west goes on, and the other mirror copies its records to the east.")
	if err := s.appendLines(ctx, "log append"+s.west.nodes()+" orders", "coffee\n"); err != nil {
		return err
	}
	if err := s.runOnceReady(ctx, "log cat --lines"+s.east.nodes()+" orders", "tea\ncake\ncoffee\n"); err != nil {
		return err
	}
	return s.runOnceReady(ctx, "mirror status"+s.east.nodes(), "following")
}

func (s *story) loseRegion(ctx context.Context) error {
	narrate("8. A disaster begins. The mirrors are killed, so the next two records reach only the west.")
	s.east.mirror.Kill()
	s.west.mirror.Kill()
	if err := s.appendLines(ctx, "log append"+s.west.nodes()+" orders", "soup\nbread\n"); err != nil {
		return err
	}
	s.west.cluster.Kill()
	return nil
}

func (s *story) promote(ctx context.Context) error {
	narrate("9. The west is killed too. An operator promotes the copy in the east, and a writer goes on there.")
	if err := s.run(ctx, "mirror promote --accept-loss"+s.east.nodes(), "NOT fenced"); err != nil {
		return err
	}
	return s.appendLines(ctx, "log append"+s.east.nodes()+" orders", "juice\n")
}

func (s *story) comeBack(ctx context.Context) error {
	narrate("10. The west comes back. Its mirror seals the log there, so that it takes no writer.")
	if err := s.startCluster(ctx, s.west); err != nil {
		return err
	}
	if err := s.startMirror(ctx, s.east, s.west); err != nil {
		return err
	}
	return s.runOnceReady(ctx, "mirror status"+s.west.nodes(), "sealed")
}

func (s *story) rejoin(ctx context.Context) error {
	narrate("11. A rejoin saves the records that only the west has, and makes its log a copy again.")
	if err := s.run(ctx, "mirror rejoin --save lost"+s.east.to(s.west), "2 records"); err != nil {
		return err
	}
	files, err := filepath.Glob(filepath.Join(s.dir, "lost", "*.export"))
	if err != nil || len(files) != 1 {
		return errors.Join(fmt.Errorf("the rejoin has saved the files %q", files), err)
	}
	if err := s.run(ctx, "log export --read lost/"+filepath.Base(files[0]), "soup"); err != nil {
		return err
	}
	narrate("12. The west follows the east again. The new records lie behind the gap that the promotion has left.")
	return s.runOnceReady(ctx, "log cat --lines --from 10000000000004"+s.west.nodes()+" orders", "juice\n")
}

package region

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/btrlog/btrlog"
)

// disaster is the loss of the logs' home, from the promotion to the rejoin.
type disaster struct {
	*Drill
	region *Region
	// goesOn means that the region is only cut off, so its programs go on. Otherwise they die.
	goesOn bool

	struck       time.Time
	stranded     fleet
	last         map[string]btrlog.LSN // of each log before its promotion
	completeUpTo time.Time             // as the promotion has promised for all logs
}

func (d *disaster) run(ctx context.Context) error {
	survivor := d.region.other
	err := inOrder(ctx, survivor.AwaitCopies, d.startReplica, d.strike, d.promote)
	if err == nil && d.goesOn { // soon, before the region has trimmed what the two share
		err = inOrder(ctx, d.comparePrefixes, d.expireInLostRegion)
	}
	if err != nil {
		return err
	}
	if err := d.moveFleet(ctx, arrival{promoted: true, completeUpTo: d.completeUpTo}); err != nil {
		return err
	}
	return inOrder(ctx, d.bringBack, d.awaitSeal, d.rejoin, d.trimToPromotion, d.region.AwaitCopies)
}

// membershipLog is the only log here that retention trims, which it does every ten minutes.
const membershipLog = "kafka-gateway-0"

// expireInLostRegion does now what retention would do in a longer drill. The region then lacks
// records that the promoted one still has.
func (d *disaster) expireInLostRegion(ctx context.Context) error {
	return d.region.trim(ctx, membershipLog, d.last[membershipLog]+1)
}

// trimToPromotion follows the runbook for such a copy. The other logs need no help, because their
// programs trim them within seconds.
func (d *disaster) trimToPromotion(ctx context.Context) error {
	return d.region.other.trim(ctx, membershipLog, d.last[membershipLog]+1)
}

func (d *disaster) strike(ctx context.Context) error {
	if err := d.dawdle(ctx, 2*time.Second); err != nil {
		return err
	}
	d.stranded = d.fleet
	d.struck = time.Now()
	d.CutLink()
	if d.goesOn {
		d.Say("cut the %s off; its programs go on", d.region.name)
		return nil
	}
	d.region.Nodes.Kill()
	d.region.Mirror.Kill()
	d.Say("killed the %s", d.region.name)
	return d.stranded.destroy()
}

var (
	// promotedLog matches a log's name and its last LSN.
	promotedLog = regexp.MustCompile(`(?m)^(\S+) +(\d+) +\d+ `)
	// promise is missing if the age of some copy is unknown, as when it is broken.
	promise = regexp.MustCompile(`complete up to (\S+Z)`)
)

func (d *disaster) promote(ctx context.Context) error {
	survivor := d.region.other
	report, err := d.runDespiteKills(ctx, survivor, promoteMoments, []string{"mirror", "promote", "--accept-loss"})
	if err != nil {
		return err
	}
	if err := d.readReport(report); err != nil {
		return fmt.Errorf("%w, in the report\n%s", err, report)
	}
	promised := "nothing"
	if !d.completeUpTo.IsZero() {
		promised = fmt.Sprintf("all up to %.1fs before the disaster", d.struck.Sub(d.completeUpTo).Seconds())
	}
	d.Say("promoted the %s, which promises %s", survivor.name, promised)
	return survivor.expectRole(ctx, d.Names, btrlog.Writable)
}

// readReport takes the output of all attempts, which must agree on where each log ends.
func (d *disaster) readReport(report string) (err error) {
	d.last = map[string]btrlog.LSN{}
	for _, row := range promotedLog.FindAllStringSubmatch(report, -1) {
		name := row[1]
		last, err := strconv.ParseUint(row[2], 10, 64)
		if earlier, found := d.last[name]; err != nil || found && earlier != btrlog.LSN(last) {
			return fmt.Errorf("log %s ends at different LSNs", name)
		}
		d.last[name] = btrlog.LSN(last)
	}
	for _, name := range d.Names {
		if _, found := d.last[name]; !found {
			return fmt.Errorf("log %s is missing", name)
		}
	}
	if found := promise.FindStringSubmatch(report); found != nil {
		d.completeUpTo, err = time.Parse(time.RFC3339, found[1])
	}
	return err
}

func (d *disaster) comparePrefixes(ctx context.Context) error {
	compared := 0
	for _, name := range d.Names {
		records, err := d.comparePrefix(ctx, name, d.last[name])
		if err != nil {
			return fmt.Errorf("log %s: %w", name, err)
		}
		compared += records
	}
	d.Say("each of %d logs is a prefix of its original; compared %d records", len(d.Names), compared)
	return nil
}

func (d *disaster) bringBack(ctx context.Context) error {
	if d.goesOn {
		d.MendLink()
		return nil
	}
	for _, n := range d.region.Nodes.Nodes {
		if err := n.Start(ctx); err != nil {
			return err
		}
	}
	if err := d.comparePrefixes(ctx); err != nil {
		return err
	}
	d.MendLink()
	return d.region.RestartMirror()
}

func (d *disaster) awaitSeal(ctx context.Context) error {
	err := eventually(ctx, "a mirror to seal the former home", func() error {
		return d.region.expectRole(ctx, d.Names, btrlog.Sealed)
	})
	if err == nil && d.goesOn {
		err = d.stranded.each(ctx, (*instance).awaitRedirection)
	}
	if err != nil {
		return err
	}
	d.Say("the %s is back, and a mirror has sealed it", d.region.name)
	return d.stranded.destroy()
}

func (d *disaster) rejoin(ctx context.Context) error {
	dir, err := os.MkdirTemp(d.dir, "surplus-")
	if err != nil {
		return err
	}
	args := d.region.Inbound("rejoin", "--save", dir)
	if _, err := d.runDespiteKills(ctx, d.region, rejoinMoments, args); err != nil {
		return err
	}
	files, err := filepath.Glob(filepath.Join(dir, "*.export"))
	for _, file := range files {
		err = errors.Join(err, d.readSurplus(ctx, file))
	}
	if err != nil {
		return err
	}
	d.Say("the %s has rejoined, and saved %d files", d.region.name, len(files))
	return errors.Join(d.region.expectRole(ctx, d.Names, btrlog.Mirrored), d.plain.check(ctx, d.home, d.saved))
}

// readSurplus reads a saved file as its owner would.
func (d *disaster) readSurplus(ctx context.Context, file string) error {
	args := []string{"log", "export", "--read", file}
	isOf := func(log string) bool { return strings.HasPrefix(filepath.Base(file), log+"-") }
	if isOf(mountLog) {
		args = append(args, "--key-file", d.keyFile())
	}
	records, err := d.region.outputOf(ctx, d.region.Command(args...))
	if isOf(PlainLog) {
		d.saved += records
	}
	return err
}

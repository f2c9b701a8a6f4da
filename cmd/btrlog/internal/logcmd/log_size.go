package logcmd

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/cluster/survey"
	"github.com/btrlog/btrlog/internal/protocol"
)

// Nobody keeps a log's size. It is the sum of two parts that meet at an archived LSN: the listed
// objects below it, and the records above it, which only the nodes have.

// mostCounted bounds what 'log info' reads to learn the size of the unarchived records. It is two
// segments of the default size.
const mostCounted = 32 << 20

// archiveOf returns the archive, as far as it concerns one log.
func archiveOf(client *btrlog.Client, log btrlog.LogID, viaSecureNodes bool) (*archive.Archive, error) {
	store, root := client.ObjectStore()
	if viaSecureNodes { // a tenant sees only its own part of a pack
		store = archive.Views(store, root, protocol.LogID(log))
	}
	return archive.New(store, archive.Options{Root: strings.TrimSuffix(root, "/")})
}

func lostOf(log btrlog.LogInfo) (ranges protocol.LostRanges) {
	for _, lost := range log.Lost {
		ranges = append(ranges, protocol.Lost{From: protocol.LSN(lost.From), To: protocol.LSN(lost.To)})
	}
	return ranges
}

// scale finds the size of one log. Call list, and then weigh.
type scale struct {
	client         *btrlog.Client
	reader         *btrlog.Reader
	log            btrlog.LogInfo
	viaSecureNodes bool

	listed *archive.Sizes
}

func (s *scale) list(ctx context.Context) error {
	a, err := archiveOf(s.client, s.log.ID, s.viaSecureNodes)
	if err != nil {
		return err
	}
	s.listed, err = a.ListSizes(ctx, protocol.LogID(s.log.ID), protocol.LSN(s.log.TrimBefore), lostOf(s.log))
	return err
}

// weigh returns the size of a log whose description has all other parts.
func (s *scale) weigh(ctx context.Context, d *description) (int64, error) {
	if d.Tail == nil || d.Archived == nil {
		return 0, errors.New("too few of the log's nodes answer")
	}
	rest, err := s.rest(ctx, d)
	if err != nil {
		return 0, err
	}
	bytes, complete := s.listed.Through(rest.After)
	if !complete { // a node may have archived more since the listing
		if err := s.list(ctx); err != nil {
			return 0, err
		}
		bytes, complete = s.listed.Through(rest.After)
	}
	if !complete {
		return 0, fmt.Errorf("the object store does not list all archived records; run 'btrlog archive verify %s'",
			s.log.Name)
	}
	return bytes + int64(rest.Bytes), nil
}

// rest reads the unarchived records only if the nodes have not told their size. They tell it only
// to those who may monitor them, and do not know of a trim until they archive.
func (s *scale) rest(ctx context.Context, d *description) (survey.Rest, error) {
	if d.Protection != nil {
		if rest, ok := d.Protection.Rest(protocol.LSN(*d.Archived), protocol.LSN(*d.Tail)); ok {
			return rest, nil
		}
	}
	bytes, err := countStored(ctx, s.reader, *d.Archived+1, *d.Tail, mostCounted, protocol.RecordOverhead)
	if bytes > mostCounted {
		err = fmt.Errorf("more than %s is not archived yet", cli.HumanBytes(mostCounted))
	}
	return survey.Rest{After: protocol.LSN(*d.Archived), Bytes: uint64(bytes)}, err
}

// countStored adds up the records of a range, each with an overhead, until they exceed a limit.
func countStored(
	ctx context.Context, reader *btrlog.Reader, from, to btrlog.LSN, limit, overhead int64,
) (bytes int64, _ error) {
	if from > to {
		return 0, nil
	}
	skip := func(btrlog.LostRange) error { return nil }
	for record, err := range reader.CrossingGaps(skip).ScanStored(ctx, from, to) {
		if err != nil {
			return bytes, err
		}
		bytes += int64(len(record.Data)) + overhead
		if bytes > limit {
			break
		}
	}
	return bytes, nil
}

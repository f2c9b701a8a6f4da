package homes

import (
	"context"
	"slices"
	"time"

	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/client"
)

// watchEvery is the pause between two looks for a move. Each costs one request to each other
// cluster's object store.
const watchEvery = time.Second

// Place is the cluster that was a log's home when it was found. It never changes (rule 4).
type Place struct {
	Client *client.Client

	set     *Set
	member  *member
	log     string
	version version // zero if the log did not exist
}

// Index returns the cluster's position in the client's list.
func (p *Place) Index() int { return p.member.index }

// Close closes the connections to all clusters.
func (p *Place) Close() error { return p.set.Close() }

// AwaitMove returns the index of another cluster once that is the log's home, or was that and has
// deleted it. It does not ask its own cluster, which may be dead, or cut off and unaware of a
// promotion.
func (p *Place) AwaitMove(ctx context.Context) (index int, _ error) {
	others := slices.Delete(slices.Clone(p.set.members), p.member.index, p.member.index+1)
	here := p.version
	for {
		_ = retry.Sleep(ctx, watchEvery) // the next line reports the end of ctx
		err := p.set.interruption(ctx, p.log)
		if err != nil {
			return 0, err
		}
		if here.id == 0 {
			home, _, _ := p.set.search(ctx, p.log) // the next look tries again
			if home == nil {
				continue
			}
			if home.member != p.member {
				return home.Index(), nil
			}
			here = home.version
		}
		all := askAll(ctx, others, p.log)
		all.askAbout(ctx, p.log, here.id)
		p.set.note(p.log, all)
		if i := slices.IndexFunc(all, here.isSucceededBy); i >= 0 {
			return all[i].member.index, nil
		}
	}
}

func (v version) isSucceededBy(a answer) bool {
	return a.isWritable() && a.record.ID == v.id && a.record.Role.Term > v.term || a.outranks(v)
}

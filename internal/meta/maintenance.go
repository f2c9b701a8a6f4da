package meta

import (
	"context"
	"errors"
	"fmt"

	"github.com/btrlog/btrlog/internal/meta/placement"
	"github.com/btrlog/btrlog/internal/protocol"
)

// User identifies the last open of a log that was not maintenance (P16).
type User struct {
	Epoch  protocol.Epoch `json:"epoch"`
	Nonce  string         `json:"open_nonce"`
	Opener string         `json:"opener,omitempty"`
}

// LastUser returns the last open that was not maintenance.
func (r *LogRecord) LastUser() User {
	if r.Displaced != (User{}) {
		return r.Displaced
	}
	return User{r.Epoch, r.OpenNonce, r.Opener}
}

// RequireUser returns ErrFenced unless the function recognizes the log's last user.
func (r *LogRecord) RequireUser(op string, recognizes func(User) bool) error {
	if recognizes(r.LastUser()) {
		return nil
	}
	return fenced(logOperation(op, r.Name), r)
}

// UserEpoch returns the epoch of LastUser.
func (r *LogRecord) UserEpoch() protocol.Epoch { return r.LastUser().Epoch }

// passToHeir ends the last user, whose writer must not go on after a loss. It would not do to make
// the present epoch the user's: a displaced writer's compare-and-swap names only the owner that the
// writer has seen, so that owner must change (H24).
func (r *LogRecord) passToHeir(nonce string) {
	r.Epoch = r.nextEpoch()
	r.OpenNonce = nonce
	r.Displaced = User{}
}

// passesToHeir reports whether r has the loss that old's maintenance has recorded, and a new user.
func (r *LogRecord) passesToHeir(old *LogRecord) bool {
	return old.Displaced != User{} && r.Displaced == User{} && !sameLost(r.Lost, old.Lost)
}

// Goal returns the shape that the log's ensemble should have. The installed ensemble differs from
// it during a resize, and while a log with a profile makes do with fewer nodes.
func (r *LogRecord) Goal() placement.Goal {
	o := &r.Options
	switch {
	case r.Wanted != placement.Goal{}:
		return r.Wanted
	case o.Survive != protocol.NoProfile:
		return placement.GoalOf(o.Survive)
	}
	return placement.Goal{N: o.N, Qw: o.Qw, Zones: o.Zones}
}

// Adopts returns r.Wanted if installing n nodes with the write quorum qw completes the pending
// resize, and the zero Goal otherwise. Any install adopts a profile, because Goal derives the shape
// from the profile from then on.
func (r *LogRecord) Adopts(n, qw int) placement.Goal {
	if w := r.Wanted; w.Survive != protocol.NoProfile || w.N == n && w.Qw == qw {
		return w
	}
	return placement.Goal{}
}

// SetGoal asks for a resize (P11). It only records the goal. The log's writer or the healer then
// moves the log. Errors are the same as for Trim.
func (c *Catalog) SetGoal(ctx context.Context, name string, id protocol.LogID, g placement.Goal) (Log, error) {
	w := logOperation("resize", name)
	if err := g.Validate(); err != nil {
		return Log{}, w.err(ErrInvalid, err)
	}
	return c.change(ctx, w, name, id, func(next *LogRecord) bool {
		if next.Goal() == g {
			return false
		}
		next.Wanted = g
		return true
	})
}

// validateMaintenance checks the fields that this file is about.
func (r *LogRecord) validateMaintenance() error {
	d := r.Displaced
	switch {
	case d != User{} && (d.Epoch == 0 || d.Epoch >= r.Epoch || d.Nonce == "" || len(d.Nonce) > 128 ||
		len(d.Opener) > 256):
		return fmt.Errorf("the last user, of epoch %d, is malformed at epoch %d", d.Epoch, r.Epoch)
	case r.Wanted != placement.Goal{}:
		return r.Wanted.Validate()
	}
	return nil
}

// followsUser checks that the record never names an earlier user than the last one. That user's
// writer would otherwise go on, although another user may have written at its LSNs (P16).
func (r *LogRecord) followsUser(old *LogRecord) error {
	if r.LastUser() != old.LastUser() && (r.Epoch == old.Epoch || r.Displaced != User{}) {
		return fmt.Errorf("the last user changes from epoch %d to %d without an open by that user",
			old.UserEpoch(), r.UserEpoch())
	}
	if r.Displaced != (User{}) && r.History.Last() != old.History.Last() && !sameLost(r.Lost, old.Lost) {
		return errors.New("maintenance must not record a loss and keep the last user")
	}
	return nil
}

// Placement describes the node for package placement, as far as its record tells.
func (r *NodeRecord) Placement() placement.Node {
	n := placement.Node{
		Member: protocol.Member{Node: r.ID, Incarnation: r.Incarnation, Zone: r.Zone},
		Host:   r.Host, Weight: r.Shards, Successor: r.Successor,
	}
	switch {
	case r.State == Retired:
		n.Condition = placement.Gone
	case r.Failed:
		n.Condition = placement.Dead
	case r.State == Draining:
		n.Condition = placement.Leaving
	case r.Stopped:
		n.Condition = placement.Away
	}
	return n
}

// NodeNotes are the fields of a node's record that serve the healer.
type NodeNotes struct {
	// Host names the node's machine or rack. Nodes with the same Host count as one failure.
	Host string `json:"host,omitempty"`
	// Stopped means that the node was shut down in order and has not started since.
	Stopped bool `json:"stopped,omitempty"`
	// Failed means that the healer has given the node up. Any sign of life clears it.
	Failed bool `json:"failed,omitempty"`
	// Successor names the node that should take the logs of this draining node.
	Successor protocol.NodeID `json:"successor,omitempty"`
	// Reason is the operator's reason for a drain.
	Reason string `json:"reason,omitempty"`
}

func (n *NodeNotes) validate() error {
	switch {
	case n.Host != "" && CheckName(n.Host) != nil:
		return fmt.Errorf("host id: %w", CheckName(n.Host))
	case n.Successor != "" && CheckName(string(n.Successor)) != nil:
		return fmt.Errorf("successor: %w", CheckName(string(n.Successor)))
	case len(n.Reason) > 256 || CheckOpener(n.Reason) != nil:
		return errors.New("the reason must be one line of at most 256 bytes")
	}
	return nil
}

// UpdateNode changes a node's record by compare-and-swap. It may call update several times, and
// writes nothing if update changes nothing. If update returns an error, UpdateNode returns that
// error.
func (c *Catalog) UpdateNode(ctx context.Context, id protocol.NodeID, update func(*NodeRecord) error) (Node, error) {
	w := nodeOperation("update", id)
	if err := CheckName(string(id)); err != nil {
		return Node{}, w.err(ErrInvalid, err)
	}
	return swap(ctx, c, w, c.nodeKey(id), nil, func(old *NodeRecord) (*NodeRecord, error) {
		if old == nil {
			return nil, w.err(ErrNotFound, nil)
		}
		next := *old
		if err := update(&next); err != nil {
			return nil, err
		}
		if next == *old {
			return nil, nil
		}
		return &next, nil
	})
}

package mirror

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/meta/pairs"
)

// State names what a log and its copy are to each other. Only [Following] is protected.
type State string

// The states. docs/REGIONS.md has the way on from each.
const (
	Home      = State(pairs.Home)      // the log is written in the cluster that was asked
	Uncopied  = State(pairs.Uncopied)  // only the home has it
	Seeding   = State(pairs.Seeding)   // the copy is not whole, or not proved yet
	Following = State(pairs.Following) // the copy is a proved prefix of its original
	Orphaned  = State(pairs.Orphaned)  // the original is deleted
	Moving    = State(pairs.Moving)    // a command is unfinished
	Split     = State(pairs.Split)     // two clusters let it be written
	Diverged  = State(pairs.Diverged)  // the copy has other records, or can never be whole
	Stray     = State(pairs.Stray)     // the source lacks the log, or is not its home
	Unknown   = State(pairs.Unknown)   // nobody vouches for the copy
)

// Action is what a command does with one log.
type Action string

// The actions.
const (
	ActionNone    Action = "none"    // the log is as the command would leave it
	ActionLeave   Action = "leave"   // the command goes on without the log
	ActionRefuse  Action = "refuse"  // the log keeps the whole command from changing anything
	ActionMove    Action = "move"    // see [Switch]
	ActionReopen  Action = "reopen"  // see [CancelSwitch]
	ActionPromote Action = "promote" // see [Promote]
	ActionRejoin  Action = "rejoin"  // see [Rejoin]
)

// Plan is what a command is about to do. See [Options.Plan].
type Plan struct {
	Logs []Planned `json:"logs"`
	// Notices say what the command cannot know or do, each as a sentence.
	Notices []string `json:"notices"`
}

// Planned is the part of a [Plan] that is about one log.
type Planned struct {
	Log    string `json:"log"`
	State  State  `json:"state"`
	Action Action `json:"action"`
	// Loss says in words which records the action may cost. It is empty if it costs none.
	Loss string `json:"loss,omitempty"`
	// LossSeconds is the longest time whose commits a promotion may lose. It is nil if unknown.
	LossSeconds *float64 `json:"loss_seconds,omitempty"`
	// From and To enclose the records that a rejoin saves and gives up, as far as they are known.
	From btrlog.LSN `json:"from,omitempty"`
	To   btrlog.LSN `json:"to,omitempty"`
	// Problem says why the log is refused, or needs an operator afterwards, and what to do.
	Problem string `json:"problem,omitempty"`
	// Blocks means that a rejoin leaves a log that keeps itself or another from a copy.
	Blocks bool `json:"blocks,omitempty"`

	refusal error
}

func planned(name string, cause pairs.Cause, action Action) Planned {
	return Planned{Log: name, State: State(cause.State()), Action: action}
}

func (p *Planned) refuse(err error) {
	p.Action = ActionRefuse
	p.Problem = err.Error()
	p.refusal = about(p.Log, err)
}

// announce shows a plan to the caller, and returns an error if it refuses any log.
func (o *Options) announce(logs []Planned, notices ...string) error {
	logs = slices.DeleteFunc(append([]Planned{}, logs...), func(p Planned) bool { return p.Log == "" })
	slices.SortStableFunc(logs, func(a, b Planned) int { return cmp.Compare(a.Log, b.Log) })
	if o.Plan != nil {
		o.Plan(Plan{Logs: logs, Notices: append([]string{}, notices...)})
	}
	var refusals []error
	for _, p := range logs {
		refusals = append(refusals, p.refusal)
	}
	return firstOf(refusals)
}

// someOf lists the first of many names.
func someOf(names []string) string {
	const shown = 10
	if len(names) <= shown {
		return strings.Join(names, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(names[:shown], ", "), len(names)-shown)
}

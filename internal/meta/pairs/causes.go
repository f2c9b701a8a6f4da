package pairs

import (
	"cmp"
	"strings"
)

// State is what an operator is told about a pair.
type State string

// The states. docs/REGIONS.md has the way on from each.
const (
	Home      State = "home"      // the log is written here, or does not concern the two clusters
	Uncopied  State = "uncopied"  // only the home has it
	Seeding   State = "seeding"   // the copy is not whole, or not proved yet
	Following State = "following" // the copy is a proved prefix
	Orphaned  State = "orphaned"  // the original is deleted
	Moving    State = "moving"    // a command is unfinished
	Split     State = "split"     // two clusters let it be written
	Diverged  State = "diverged"  // the copy has other records, or can never be whole
	Stray     State = "stray"     // the source lacks the log, or is not its home
	Unknown   State = "unknown"   // nobody vouches for the copy
)

// Cause says why a pair has its state. The values are stored in the mirror's report.
type Cause string

// The causes that both sides' records show.
const (
	Unrelated     Cause = "unrelated"
	NoCopy        Cause = "no-copy"
	NameTaken     Cause = "name-taken"
	NameOfOrphan  Cause = "name-of-orphan"
	NewCopy       Cause = "new-copy"
	LostPlace     Cause = "lost-place"
	Incomplete    Cause = "incomplete"
	Unproved      Cause = "unproved"
	Proved        Cause = "proved"
	Orphan        Cause = "orphan"
	Unfinished    Cause = "unfinished"
	LeftBehind    Cause = "left-behind"
	TwoHomes      Cause = "two-homes"
	TwoEqualHomes Cause = "two-equal-homes"
	NewerHome     Cause = "newer-home"
	OtherHome     Cause = "other-home"
	GivenUp       Cause = "given-up"
	Differs       Cause = "differs"
	CopyDeleted   Cause = "copy-deleted"
	SourceLacks   Cause = "source-lacks"
	SourceMoved   Cause = "source-moved"
	SourceDeleted Cause = "source-deleted"
	HomeDeleted   Cause = "home-deleted"
	Homeless      Cause = "homeless"

	DeletedElsewhere Cause = "deleted-elsewhere"
)

// The causes that lie in a log's relatives. A mirror finds them when it is about to touch objects.
const (
	SharedHere  Cause = "shared-here"
	SharedThere Cause = "shared-there"
)

// NoGeneration is in the report of a mirror of release 0.7.0 whose copies lie below format level 6.
const NoGeneration Cause = "no-generation"

// The causes that only the copy's side can have, when the source was not read.
const (
	SealedHere   Cause = "sealed-here"
	Unfollowed   Cause = "unfollowed"
	Hidden       Cause = "hidden"
	Stopped      Cause = "stopped"
	Unchecked    Cause = "unchecked"
	Undated      Cause = "undated"
	Contradicted Cause = "contradicted"

	UnattendedOrphan Cause = "unattended-orphan"
	HeldOrphan       Cause = "held-orphan"
)

// meaning is a row of the table of causes. In its advice, SOURCE and TARGET stand for the two
// clusters, HOME for the one that the record nearer to it names, and RENEW for a way to a new id.
type meaning struct {
	state  State
	advice string
}

const (
	renewIt = "give it a new id with 'btrlog log copy NAME NEW --delete-source'"
	saveIt  = "keep what you need with 'btrlog log copy', and then delete it with 'btrlog log delete --despite role'"
)

// renewals replace renewIt for the kinds of logs that their programs would not find under another
// name.
var renewals = map[string]string{
	"kafka": "delete its topic, after copying the records that you need to a new one with Kafka's tools; if it " +
		"belongs to no topic, copy all the gateways' logs to another --name with 'btrlog log copy'",
	"group": "join its members to a new group",
}

var meanings = map[Cause]meaning{
	Unrelated: {Home, ""},
	Proved:    {Following, ""},
	Orphan:    {Orphaned, ""},

	UnattendedOrphan: {Orphaned, "no running mirror will delete this copy of a deleted log; start " +
		"'btrlog mirror run' from SOURCE, or delete the copy with 'btrlog log delete' in TARGET"},
	HeldOrphan: {Orphaned, "a reader's hold keeps the mirror from deleting this copy of a deleted log; see " +
		"'btrlog log info' in TARGET, and end the hold with 'btrlog log release'"},

	NoCopy: {Uncopied, "it has no copy yet; start 'btrlog mirror run', or see 'btrlog mirror status'"},
	NameTaken: {Uncopied, "another log has its name in TARGET, and each has records of its own; find out which " +
		"is not in use, and rename that one with 'btrlog log copy NAME NEW --delete-source --context ITS-CLUSTER'"},
	NameOfOrphan: {Uncopied, "it has no copy, because the copy of a deleted log keeps its name until the mirror's " +
		"delay is over; if that deletion was meant, 'btrlog log delete' in TARGET frees the name"},

	NewCopy: {Seeding, "the copy is being seeded"},
	LostPlace: {Seeding, "the original was trimmed before the mirror had copied it, so the copy is being seeded " +
		"anew"},
	Incomplete: {Seeding, "the copy has lost or trimmed records that the original still has; it is whole again once " +
		"the original is trimmed past them, as after its next checkpoint, or else, in its home, RENEW"},
	Unproved: {Seeding, "the mirror has not compared all of the copy with its original yet"},
	NoGeneration: {Seeding, "the format level of TARGET cannot store the log's generation, so its copy would admit " +
		"a replaced owner; upgrade the nodes there"},

	Unfinished: {Moving, "its switch or promotion is unfinished; if that command has ended, repeat it, or repeat " +
		"a switch with --cancel to take it back"},
	LeftBehind: {Moving, "it is sealed in its former home; 'btrlog mirror rejoin' makes it a copy"},
	SealedHere: {Moving, "it is sealed; repeat its switch, with --cancel to take that back, " +
		"or use 'btrlog mirror rejoin' if the other side was promoted"},

	TwoHomes: {Split, "both clusters let it be written; stop its writers in the former home, and run " +
		"'btrlog mirror rejoin'"},
	TwoEqualHomes: {Split, "both clusters let it be written, and neither is its newer home; choose one, and run " +
		"'btrlog mirror rejoin --overrule' from that"},
	NewerHome: {Split, "SOURCE lets it be written, but TARGET knows of a newer home, HOME; run " +
		"'btrlog mirror rejoin' from that home, or promote the copy if that home is gone"},
	OtherHome: {Split, "SOURCE lets it be written, but its copy follows HOME, which is no older; choose one, and " +
		"run 'btrlog mirror rejoin --overrule' from that"},
	DeletedElsewhere: {Split, "its newer home has deleted it, but its former home still lets it be written; stop its " +
		"writers there, and run 'btrlog mirror rejoin' from the newer home"},
	SharedHere: {Split, "a log in TARGET that has another home shares its objects, so the mirror leaves those as " +
		"they are; in TARGET, replace that log with 'btrlog log copy NAME NEW --delete-source'"},
	SharedThere: {Split, "it shares the objects of a log whose home is not SOURCE any more; in SOURCE, " +
		"replace it with 'btrlog log copy NAME NEW --delete-source'"},

	GivenUp: {Diverged, "the copy has records that the log's home has given up; 'btrlog mirror rejoin' saves them " +
		"and lets the mirror go on, and 'btrlog mirror promote' keeps them in the log"},
	Differs: {Diverged, "the copy has records that the original has lost or replaced, as after a power failure; " +
		"'btrlog mirror rejoin' saves them"},
	CopyDeleted: {Diverged, "its copy was deleted, and a cluster never reuses the id of a log; in its home, RENEW"},

	SourceLacks: {Stray, "SOURCE has neither the log nor a record of its deletion; if its bucket was lost, " +
		"promote the copy"},
	SourceMoved: {Stray, "its home is no longer SOURCE but HOME; start 'btrlog mirror run' from there"},
	SourceDeleted: {Stray, "SOURCE has deleted it, but was not its home any more; start 'btrlog mirror run' from " +
		"its present home, or " + saveIt},
	HomeDeleted: {Stray, "it is sealed in its former home, and its new home has deleted it; 'btrlog mirror rejoin' " +
		"saves its last records, and the mirror then deletes it after the delay"},
	Homeless: {Stray, "each cluster has a copy of the other's log, as after a restore of an old bucket; promote " +
		"the one that has more records"},

	Unfollowed: {Unknown, "no mirror follows it; start one with 'btrlog mirror run'"},
	Hidden: {Unknown, "these credentials may not read the report of its mirror; ask the cluster's operator, or " +
		"use credentials that may read the mirror's own log"},
	Stopped:   {Unknown, "its mirror has stopped; start it again with 'btrlog mirror run'"},
	Unchecked: {Unknown, "its mirror has not reached its original yet; if that lasts, read the mirror's output"},
	Undated: {Unknown, "its nodes do not answer, or cannot write to the store, so the age of its mirror's report is " +
		"unknown; see 'btrlog cluster status'"},
	Contradicted: {Unknown, "the copy lacks records that its mirror has reported, or its nodes do not answer; see " +
		"'btrlog cluster status', and restart the mirror if that lasts"},
}

// State returns the state that has the cause. One of a later release is Unknown.
func (c Cause) State() State {
	if m, known := meanings[c]; known {
		return m.state
	}
	return Unknown
}

// Flows reports whether a mirror copies records.
func (c Cause) Flows() bool {
	return c.State() == Following || c.State() == Seeding || c == NoCopy
}

// Broken reports whether the cause raises an alert of its own. The others pass by themselves, or
// show in the lag.
func (c Cause) Broken() bool {
	switch c {
	case Unrelated, Proved, Orphan, NoCopy, NewCopy, Unproved, Unfinished:
		return false
	}
	return true
}

// Places describes the clusters in words. Kind is that of the log's mark.
type Places struct{ Source, Target, Home, Kind string }

// Advice returns the cause in words, with the way on. It is empty if nothing is wrong.
func (c Cause) Advice(in Places) string {
	m, known := meanings[c]
	if !known {
		return "its mirror is of a later release, and reports the cause " + string(c)
	}
	renewal := cmp.Or(renewals[in.Kind], renewIt)
	words := strings.NewReplacer("SOURCE", in.Source, "TARGET", in.Target, "HOME", in.Home, "RENEW", renewal)
	return words.Replace(m.advice)
}

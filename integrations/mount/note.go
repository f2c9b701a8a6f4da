package mount

import (
	"encoding/json"
	"slices"
)

// maxFormerHosts bounds a note.
const maxFormerHosts = 32

// note is what a log remembers besides the settings of its snapshots. It is stored as a carry
// record for inode 0, which earlier releases pass over like any record for a file that is gone. A
// note follows each snapshot, so every replay meets one.
type note struct {
	SyncWrites bool `json:"sync_writes,omitempty"`
	// Holds is empty in the notes of release 0.7.0.
	Holds Contents `json:"holds,omitempty"`
	// FromStart means that the log has had notes since before its first file.
	FromStart bool `json:"from_start,omitempty"`
	// KeepChosen means that a mount has set Config.Keep, and Restored that one has set
	// Config.BackupTime.
	KeepChosen bool `json:"keep_chosen,omitempty"`
	Restored   bool `json:"restored,omitempty"`
	// Hosts have mounted the log for writing. The last one comes first.
	Hosts []host `json:"hosts,omitempty"`
}

func (r *record) isNote() bool { return r.kind == kindCarry && r.ino == 0 }

// note returns the log's last note, or the zero note if it has none.
func (t *tree) note() note {
	var n note
	if json.Unmarshal(t.Note, &n) != nil {
		return note{}
	}
	return n
}

// takeNote prepares the note of a mount that has won the log. A log with checkpoints has its
// settings in its snapshots, so it needs a note only after a restore, or to say what it holds.
func (v *volume) takeNote(cfg *Config) {
	v.mu.Lock()
	defer v.mu.Unlock()
	n := v.tree.note()
	n.Restored = n.Restored || !cfg.BackupTime.IsZero()
	n.Holds = v.holds
	if v.checkpoints && !n.Restored && v.holds == untold {
		return
	}

	n.SyncWrites = v.settings.SyncWrites
	n.FromStart = n.FromStart || v.tree.NextIno == rootIno+1
	n.KeepChosen = n.KeepChosen || cfg.Keep != nil
	this := cfg.thisHost()
	others := slices.DeleteFunc(n.Hosts, this.supersedes)
	n.Hosts = append([]host{this}, others[:min(len(others), maxFormerHosts)]...)
	v.note, _ = json.Marshal(n) // These types always encode.
	v.noteDue = true
}

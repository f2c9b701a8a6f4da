package cli

import (
	"fmt"

	"github.com/spf13/cobra"
)

// ForecastFlags adds --dry-run and --json to a command whose only report is its dry run. The
// command's Args must be set before.
func ForecastFlags(cmd *cobra.Command, dryRun *bool) {
	var asJSON bool
	DryRunFlag(cmd, dryRun)
	JSONFlag(cmd, &asJSON, "each step of a dry run as a line of JSON")

	// Whoever forgets --dry-run expects a report, and must not get the change instead.
	cmd.Args = cobra.MatchAll(cmd.Args, func(*cobra.Command, []string) error {
		if asJSON && !*dryRun {
			return Usagef("--json needs --dry-run, because the change itself has no report")
		}
		return nil
	})
}

// Step is one thing that a command would do. docs/OPERATIONS.md explains its keys.
type Step struct {
	Action  string   `json:"action"`
	Name    string   `json:"name"`
	From    uint64   `json:"from,omitempty"`
	To      uint64   `json:"to,omitempty"`
	Records uint64   `json:"records,omitempty"`
	Objects int64    `json:"objects,omitempty"`
	Affects []string `json:"affects,omitempty"`
	Notes   []string `json:"notes,omitempty"`
	Text    string   `json:"text"`
}

// WantsJSON reports whether the command has got --json.
func WantsJSON(cmd *cobra.Command) bool { return cmd.Flag("json").Value.String() == "true" }

// Forecast prints a step of a dry run. The format completes a sentence that begins with "would".
func Forecast(cmd *cobra.Command, step Step, format string, args ...any) error {
	step.Text = "would " + fmt.Sprintf(format, args...)
	if WantsJSON(cmd) {
		return PrintJSON(cmd.OutOrStdout(), step)
	}
	return PrintWithNotes(cmd, step.Text, step.Notes)
}

// PrintWithNotes prints a line, and then one for each note.
func PrintWithNotes(cmd *cobra.Command, text string, notes []string) error {
	for _, note := range notes {
		text += "\n" + Printable(note)
	}
	_, err := fmt.Fprintln(cmd.OutOrStdout(), text)
	return err
}

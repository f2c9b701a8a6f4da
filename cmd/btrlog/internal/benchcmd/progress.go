package benchcmd

import (
	"fmt"
	"io"
	"time"

	"github.com/btrlog/btrlog/internal/cli"
)

// progress shows what the command is doing.
type progress struct {
	line *cli.StatusLine
	// steps gets one line for each step, unless a terminal shows the status line.
	steps io.Writer
}

func newProgress(w io.Writer) progress {
	return progress{cli.NewStatusLine(w), cli.OrElse(cli.IsTerminal(w), io.Discard, w)}
}

// during runs work, and shows its time so far. The expected time is zero if it is unknown.
func (p progress) during(doing string, expected time.Duration, work func() error) error {
	length := cli.OrElse(expected > 0, fmt.Sprintf(" for about %v", expected), "")
	_, _ = fmt.Fprintf(p.steps, "%s%s …\n", doing, length) // the work goes on without its progress
	done := make(chan error, 1)
	go func() { done <- work() }()
	defer p.line.Clear()
	ticker := time.NewTicker(time.Second)
	defer ticker.Stop()
	for spent := time.Duration(0); ; spent += time.Second {
		text := fmt.Sprintf("%s: %v", doing, spent)
		if expected > 0 {
			text += fmt.Sprintf(" of about %v", expected)
		}
		p.line.Show(text, 0, 0)
		select {
		case err := <-done:
			return err
		case <-ticker.C:
		}
	}
}

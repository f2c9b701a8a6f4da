//go:build unix

package ledger

import (
	"context"
	"fmt"
	"strings"

	"github.com/btrlog/btrlog/lab/rig/process"
)

// Shell is a program with [process.Options.Pipes] that answers each line of its input with one
// line, such as a database's own client.
type Shell struct{ *process.Process }

// Ask kills the program if ctx ends before the answer.
func (s Shell) Ask(ctx context.Context, request string) (string, error) {
	defer context.AfterFunc(ctx, s.Kill)()
	var reply string
	_, err := fmt.Fprintln(s.In, request)
	if err == nil {
		reply, err = s.Out.ReadString('\n')
	}
	if err != nil {
		return "", fmt.Errorf("%s: %w: %s", s.Cmd.Path, err, s.Tail())
	}
	return strings.TrimSpace(reply), nil
}

// Writer is for a shell that prints 1 once it has stored a write. The request is a format for an ID
// and a value.
func (s Shell) Writer(request string) Put {
	return func(ctx context.Context, id int64, value string) error {
		reply, err := s.Ask(ctx, fmt.Sprintf(request, id, value))
		if err == nil && reply != "1" {
			err = fmt.Errorf("%s has answered %q", s.Cmd.Path, reply)
		}
		return err
	}
}

//go:build linux

package pgserver

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"strconv"
	"strings"
)

// Client prepares one of PostgreSQL's programs to connect to the server as the superuser.
func (s *Server) Client(ctx context.Context, program string, args ...string) *exec.Cmd {
	cmd := Command(ctx, program, args...)
	cmd.Dir = s.Home
	cmd.Env = append(cmd.Env, "PGUSER=postgres", "PGHOST="+s.Home)
	if s.Port != 0 {
		cmd.Env = append(cmd.Env, "PGHOST=127.0.0.1", "PGPORT="+strconv.Itoa(s.Port))
	}
	return cmd
}

// Shell prepares psql to run statements, or those on its input if there are none. It prints only
// the values of rows, separated by spaces, and stops at an error.
func (s *Server) Shell(ctx context.Context, statements ...string) *exec.Cmd {
	cmd := s.Client(ctx, "psql", "-XqAt", "-F", " ", "-v", "ON_ERROR_STOP=1")
	for _, statement := range statements {
		cmd.Args = append(cmd.Args, "-c", statement)
	}
	return cmd
}

// Psql runs statements in a Shell, and returns their rows.
func (s *Server) Psql(ctx context.Context, statements ...string) (string, error) {
	var stderr bytes.Buffer
	cmd := s.Shell(ctx, statements...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%q: %w: %s", statements, err, &stderr)
	}
	return strings.TrimSpace(string(out)), nil
}

// IsPrimary returns an error unless the server accepts writes.
func (s *Server) IsPrimary(ctx context.Context) error {
	recovering, err := s.Psql(ctx, "SELECT pg_is_in_recovery()")
	if err == nil && recovering != "f" {
		return errors.New("PostgreSQL is still in recovery")
	}
	return err
}

package build

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
)

// RunTestsWith builds the tests of the working directory again with some tags and further flags,
// runs them with this process's arguments, and returns their exit code. A TestMain calls it so that
// a plain 'go test' works.
func RunTestsWith(tags string, flags ...string) (code int) {
	dir, err := os.MkdirTemp("", "btrlog-tests-")
	if err == nil {
		defer func() { _ = os.RemoveAll(dir) }() // the result matters more
		tests := filepath.Join(dir, "tagged.test")
		err = runAttached("go", append([]string{"test", "-c", "-vet=off", "-tags", tags, "-o", tests}, flags...)...)
		if err == nil {
			err = runAttached(tests, os.Args[1:]...)
		}
	}

	if failed := (*exec.ExitError)(nil); errors.As(err, &failed) {
		return failed.ExitCode()
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return 0
}

func runAttached(program string, args ...string) error {
	cmd := exec.Command(program, args...)
	cmd.Stdout = os.Stdout
	cmd.Stderr = os.Stderr
	return cmd.Run()
}

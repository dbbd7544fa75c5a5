//go:build kernel

package runc

import (
	"bytes"
	"errors"
	"testing"

	"github.com/skein-dev/skein/runtime/container"
)

// The parsing of runc's error text is checked against the real runc.
func TestProgramErrorFromRunc(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newFixture(t)
	s.serve()
	id := s.start(s.newSpec("sleep"))
	for program, missing := range map[string]bool{"nginxx": true, "/no/such": true, `a"b: c`: true, "/etc/passwd": false, "/etc": false} {
		check := func(t *testing.T, err error) {
			t.Helper()
			var progErr *container.ProgramError
			if !errors.As(err, &progErr) || progErr.Program != program || progErr.Missing != missing || !missing && progErr.Message == "" {
				t.Errorf("got %v (%+v), want a ProgramError with Missing = %v", err, progErr, missing)
			}
		}
		t.Run(program, func(t *testing.T) {
			for _, tty := range []bool{false, true} {
				var out bytes.Buffer
				_, err := s.Exec(t.Context(), id, container.ExecSpec{Args: []string{program}, TTY: tty, Stdout: &out, Stderr: &out})
				check(t, err)
				if out.Len() > 0 {
					t.Errorf("tty %v: runc's error was reported as the program's output: %q", tty, &out)
				}
			}
			spec := s.newSpec(program)
			spec.Args = []string{program}
			s.prepare(spec.ID.Pod)
			check(t, s.Driver.Start(t.Context(), spec))
		})
	}
}

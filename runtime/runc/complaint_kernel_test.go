//go:build kernel

package runc

import (
	"bytes"
	"errors"
	"testing"

	"github.com/skein-dev/skein/runtime/container"
)

// What is read out of runc's words is compared with what the real one says.
func TestRuncNamesAProgramThatItCannotStart(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newScene(t)
	s.serve()
	id := s.start(s.one("sleep"))
	for program, missing := range map[string]bool{"nginxx": true, "/no/such": true, `a"b: c`: true, "/etc/passwd": false, "/etc": false} {
		check := func(t *testing.T, err error) {
			t.Helper()
			var told *container.ProgramError
			if !errors.As(err, &told) || told.Program != program || told.Missing != missing || !missing && told.Why == "" {
				t.Errorf("%v: %+v", err, told)
			}
		}
		t.Run(program, func(t *testing.T) {
			for _, tty := range []bool{false, true} {
				var out bytes.Buffer
				_, err := s.Exec(t.Context(), id, container.ExecSpec{Args: []string{program}, TTY: tty, Stdout: &out, Stderr: &out})
				if check(t, err); out.Len() > 0 {
					t.Errorf("terminal %v: the program seems to have written %q", tty, &out)
				}
			}
			spec := s.one(program)
			spec.Args = []string{program}
			s.prepare(spec.ID.Pod)
			check(t, s.Driver.Start(t.Context(), spec))
		})
	}
}

package streaming

import (
	"errors"
	"fmt"
	"testing"

	"github.com/skein-dev/skein/agent/api/backend"
)

type fakeProgramError struct {
	error
	missing bool
}

func (f fakeProgramError) NoSuchProgram() bool { return f.missing }

func TestExecErrorUsesShellExitCodes(t *testing.T) {
	for name, tt := range map[string]struct {
		err  error
		want backend.Error
	}{
		"missing":              {fmt.Errorf("exec in web: %w", fakeProgramError{errors.New("no such command: nope"), true}), backend.Error{Exit: 127, Text: "no such command: nope"}},
		"not a program":        {fakeProgramError{errors.New("cannot run /x: permission denied"), false}, backend.Error{Exit: 126, Text: "cannot run /x: permission denied"}},
		"no container":         {errors.New("the container has ended"), backend.Error{Exit: backend.ExitFailed, Text: "exec: the container has ended"}},
		"similar message only": {errors.New("runc: no such command: nope"), backend.Error{Exit: backend.ExitFailed, Text: "exec: runc: no such command: nope"}},
	} {
		t.Run(name, func(t *testing.T) {
			var got *backend.Error
			if err := execError(tt.err); !errors.As(err, &got) || got.Exit != tt.want.Exit || got.Text != tt.want.Text {
				t.Errorf("got %v, want %s, exit code %d", err, tt.want.Text, tt.want.Exit)
			}
		})
	}
}

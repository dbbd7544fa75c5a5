package runc

import (
	"errors"
	"syscall"
	"testing"

	"github.com/skein-dev/skein/runtime/container"
)

func TestHostErrorsAreNotSpecErrors(t *testing.T) {
	t.Parallel()
	for _, err := range []error{
		specError(syscall.ENOSPC),
		launchError(&CommandError{Text: "unable to start container process: error during container init: mkdir /x: no space left on device"}),
		launchError(&CommandError{Text: "unable to start container process: unable to apply cgroup configuration: mkdir: cannot allocate memory"}),
	} {
		var specErr *container.SpecError
		if errors.As(err, &specErr) {
			t.Errorf("got a SpecError, want a host error: %v", err)
		}
	}
}

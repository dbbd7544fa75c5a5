package runc

import (
	"errors"
	"syscall"
	"testing"

	"github.com/skein-dev/skein/runtime/container"
)

func TestADiskThatIsFullIsTheMachinesFault(t *testing.T) {
	t.Parallel()
	for _, err := range []error{
		specFault(syscall.ENOSPC),
		launchFault(&ComplaintError{Text: "unable to start container process: error during container init: mkdir /x: no space left on device"}),
		launchFault(&ComplaintError{Text: "unable to start container process: unable to apply cgroup configuration: mkdir: cannot allocate memory"}),
	} {
		var own *container.SpecError
		if errors.As(err, &own) {
			t.Errorf("it is held against the container: %v", err)
		}
	}
}

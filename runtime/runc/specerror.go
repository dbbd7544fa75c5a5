package runc

import (
	"errors"
	"slices"
	"syscall"

	"github.com/skein-dev/skein/runtime/container"
)

// hostErrnos are the errors that prevent any container from starting on a host. Errors that a Pod's
// own limits can also cause, such as ENOMEM, are excluded.
var hostErrnos = []syscall.Errno{syscall.ENOSPC, syscall.EDQUOT, syscall.EIO, syscall.ENFILE}

// specError wraps an error from setting up a container in a SpecError, unless the host is at fault.
func specError(err error) error {
	if err == nil || slices.ContainsFunc(hostErrnos, func(errno syscall.Errno) bool { return errors.Is(err, errno) }) {
		return err
	}
	return &container.SpecError{Err: err}
}

// temporarySpecError is like specError, but marks the error as temporary.
func temporarySpecError(err error) error {
	var specErr *container.SpecError
	if err = specError(err); errors.As(err, &specErr) {
		specErr.Temporary = true
	}
	return err
}

// launchError wraps a runc error in a SpecError if the container's init process failed. At that
// point runc has already created the cgroups and namespaces, so the cause must be a mount, the
// user, the program or a memory limit that is too low.
func launchError(err error) error {
	var runcErr *CommandError
	if !errors.As(err, &runcErr) || !runcErr.isInitFailure() || runcErr.isHostFailure() {
		return err
	}
	return &container.SpecError{Err: err}
}

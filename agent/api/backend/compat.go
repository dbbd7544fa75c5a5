package backend

import (
	"errors"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/internal/protocol/compat"
)

// UnknownFormat stands for the format of a CLI that makes a request which the previous release never makes.
const UnknownFormat = 0

// CheckCLI refuses a CLI whose format is too old.
func CheckCLI(format uint32) error {
	err := compat.Check(compat.CLI, "this skein command", format)
	if tooOld, ok := errors.AsType[*compat.TooOldError](err); ok {
		return Errorf(connect.CodeFailedPrecondition, ExitFailed, tooOld.Hint(), "%v", tooOld)
	}
	return err
}

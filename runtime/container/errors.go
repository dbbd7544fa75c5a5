package container

// A ProgramError reports that a program cannot be started in a container.
type ProgramError struct {
	Program string // as requested
	Missing bool   // the program does not exist in the container
	Message string // if Missing is false, the user-facing reason why the program cannot run
}

func (e *ProgramError) Error() string {
	if e.Missing {
		return "no such command: " + e.Program
	}
	return "cannot run " + e.Program + ": " + e.Message
}

// NoSuchProgram returns Missing, for callers that do not import this package.
func (e *ProgramError) NoSuchProgram() bool { return e.Missing }

// A SpecError reports that a container failed to start because of its spec: for example, the image
// lacks the program or the user, or a mount is invalid. The container would fail the same way on
// any node, so the error is not counted as a failure of this node.
type SpecError struct {
	Err error
	// Temporary is true if a retry may succeed because the missing piece is outside the container,
	// such as a host directory or a newer shim.
	Temporary bool
}

func (e *SpecError) Error() string { return e.Err.Error() }

func (e *SpecError) Unwrap() error { return e.Err }

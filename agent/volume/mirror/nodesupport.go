package mirror

import "context"

// AwaitProcess returns once the version of the mirror process is known, or ctx is done.
func (s *Supervisor) AwaitProcess(ctx context.Context) {
	_ = s.await(ctx, func() bool { return s.copies != nil }) // the caller has ctx
}

// ProcessPredatesThin reports whether the mirror process would reserve the whole size of a thin
// volume. While the agent is connecting to the process, known is false, and old describes the
// previous connection.
func (s *Supervisor) ProcessPredatesThin() (old, known bool) {
	version, known := s.OldProcess()
	return version == unreportedVersion, known
}

package project

import (
	"fmt"

	"github.com/skein-dev/skein/cli/internal/project/options"
	"github.com/skein-dev/skein/cli/internal/textutil"
)

// A noSnapshotError means that a release has halted before its first change, because it lacks its snapshot.
type noSnapshotError struct {
	error
	reason string
}

// askToContinue returns the options for another attempt if the user agrees, and otherwise the release's
// error. Only a user at a terminal can agree, because --yes must not give up the data.
func (e *noSnapshotError) askToContinue(opt *options.Options) (*options.Options, error) {
	if opt.AskUser == nil || opt.AllowNoSnapshot {
		return nil, e.error
	}

	fmt.Fprintln(opt.Session.Stderr, textutil.Sanitize(e.reason))
	agreed, err := opt.AskUser("Continue without a snapshot? An undo could then not return the present data.")
	if err != nil || !agreed {
		return nil, e.error
	}

	next := *opt
	next.AllowNoSnapshot = true
	return &next, nil
}

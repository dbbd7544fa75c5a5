package consensus

import "strings"

// isStaleMembership reports whether a membership change failed because it was based on a stale
// member list. The raft library has no error type for this case, so the function matches the error
// text. A test checks that text against the library.
func isStaleMembership(err error) bool {
	return err != nil && strings.HasPrefix(err.Error(), "configuration changed since")
}

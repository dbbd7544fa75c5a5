package ownership

import "strings"

// The suffixes of the managers that return a workload to an earlier revision.
const (
	undoSuffix  = " (skein rollout undo)"
	abortSuffix = " (skein rollout abort)"
)

// AutomaticUpdate is the manager of the digests that an update has set. Manifests take their digests
// from the cluster, so it never conflicts with them.
const AutomaticUpdate = "skein (automatic update)"

// AsUndo returns the manager name for an undo by a writer whose request names another command, or
// none, as those of the dashboard do.
func AsUndo(name string) string {
	if isUndo(name) {
		return name
	}
	user, _, _ := strings.Cut(name, " (skein")
	return user + undoSuffix
}

// isUndo reports whether a manager has only restored the values of an earlier revision. Those are
// meant to last until the next manifest, so they never conflict with it.
func isUndo(name string) bool {
	return strings.HasSuffix(name, undoSuffix) || strings.HasSuffix(name, abortSuffix)
}

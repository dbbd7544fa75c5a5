package history

import (
	"slices"

	"github.com/skein-dev/skein/agent/leader/releases/observe"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// MoveEndedDataUndo reports whether an undo refuses to return a release's data, because a path has since
// moved into a claim or out of one. The release's snapshots still exist in that case.
func MoveEndedDataUndo(rows *state.Store, sealer object.Sealer, h *release.History, rel *release.Release) bool {
	placed, _ := object.PlacementOf(rows, h.Namespace) // an undo reports the error
	if placed == nil || len(placed.Status.Volumes)+len(placed.Status.Returned) == 0 {
		return false
	}
	saved, err := ReadObjects(rows, sealer, h, rel.Number)
	if err != nil {
		return false
	}

	mounts := object.MountsOf(rows, saved...)
	for _, v := range placed.Status.Volumes {
		if mounts.Claims[v.Claim] && rel.Data.Claim(v.Claim) == nil {
			return true
		}
	}

	if rel.Data.DirectoriesAre(storage.ClaimSaved) {
		isMounted := func(name string) bool { return mounts.HostPaths[name] || mounts.Claims[name] }
		if slices.ContainsFunc(rel.Data.Directories.Names, isMounted) {
			return false
		}
	}

	isReverted := func(entry storage.ReleaseClaim) bool {
		_, mounted := mounts.Claims[entry.Claim]
		_, exists := rows.Get(observe.ClaimKey(h.Namespace, entry.Claim))
		return mounted || (rel.Data.SetAside && exists)
	}
	return !slices.ContainsFunc(rel.Data.In(storage.ClaimSaved), isReverted)
}

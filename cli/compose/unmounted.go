package compose

import (
	"slices"

	"github.com/compose-spec/compose-go/v2/types"
)

// An UnmountedClaim stores a local path that no service mounts any more, as after a rename.
type UnmountedClaim struct {
	Name, Path string
	// NewPath is set if the file has exactly one new path of the same kind that a service writes to.
	// Reassign is the command that gives this claim to that path, once the file has been applied.
	NewPath, Reassign string
}

// recordUnmounted fills Manifest.Unmounted. The services of inactive profiles count.
func (c *converter) recordUnmounted() {
	for _, root := range c.claims.local {
		stored := c.claims.find(c.claims.names[root.source])
		if stored == nil || stored.Deleted || c.isMounted(root) {
			continue
		}

		unmounted := UnmountedClaim{Name: stored.Name, Path: LocalPath(root.source)}
		added := slices.DeleteFunc(slices.Clone(c.out.Claims), func(claim Claim) bool {
			return !claim.Written || isFile(claim.Path) != root.file || c.claims.find(claim.Name) != nil
		})
		if len(added) == 1 {
			unmounted.NewPath = LocalPath(added[0].Source)
			unmounted.Reassign = c.annotateCommand(added[0].Name, sourceNone) + " && " + c.annotateCommand(stored.Name, added[0].Source)
		}
		c.out.Unmounted = append(c.out.Unmounted, unmounted)
	}
}

func (c *converter) isMounted(root localRoot) bool {
	if slices.ContainsFunc(c.out.Claims, func(claim Claim) bool { return claim.Source == root.source }) {
		return true
	}
	return slices.ContainsFunc(c.allServices(), func(s types.ServiceConfig) bool {
		return slices.ContainsFunc(c.ownMounts(s), func(m volumeMount) bool {
			_, inside := root.contains(m.Source)
			return inside && c.isLocal(m)
		})
	})
}

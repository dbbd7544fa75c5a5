package placement

import (
	"slices"

	"github.com/skein-dev/skein/internal/project/inplace"
)

// IsConvertible reports whether a path is that of a project in place, and the placements give no reason why
// "volume mirror" would refuse it.
func IsConvertible(placements []*ProjectPlacement, namespace, path string) bool {
	i := slices.IndexFunc(placements, func(p *ProjectPlacement) bool { return p.Namespace == namespace })
	if i < 0 {
		return false
	}
	own := &placements[i].Spec
	if !own.Has(path) || inplace.Within(own.Directory, path) || inplace.BelongsToHost(path, own.Directory) {
		return false
	}

	for _, p := range placements {
		shares := func(other inplace.Path) bool {
			if inplace.Within(other.Path, path) {
				return p.Namespace != namespace
			}
			return other.Path != "/" && inplace.Within(path, other.Path)
		}
		if p.Spec.Node == own.Node && slices.ContainsFunc(p.Spec.Paths, shares) {
			return false
		}
	}
	return true
}

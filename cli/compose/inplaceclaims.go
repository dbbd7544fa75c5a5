package compose

import (
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/skein-dev/skein/internal/project/inplace"
)

// The claim of a converted path can outlive its placement, through "volume undelete", an adoption or the
// deletion of only the placement. A new placement must mount that claim, and not an empty directory.

// recoverVolumes gives a new placement the claims that have the data of its paths. It refuses the project if
// a path has files too.
func (c *converter) recoverVolumes() {
	p := c.placing
	var deleted []inplace.Volume
	for _, claim := range c.claims.stored.Claims {
		v, ok := c.volumeOfClaim(claim)
		local := filepath.FromSlash(v.Path)
		hasLocalFiles := hasFiles(local) || isFile(local)

		switch {
		case !ok:
		case claim.Deleted && hasLocalFiles: // as after "volume mirror --off"
		case claim.Deleted:
			deleted = append(deleted, v)
		case hasLocalFiles:
			c.refuse("", "to use the claim, move the local files away or omit --in-place; to use the local files, "+c.removeHint(v),
				"project %s keeps the data of %s in persistentvolumeclaim/%s, so the local files may be outdated", c.namespace, c.displayPath(local), v.Claim)
		case inplace.Overlaps(p.Status.Volumes, v.Path):
			c.refuse("", "omit --in-place; if that claim is outdated, "+c.removeHint(v),
				"project %s keeps the data of %s in persistentvolumeclaim/%s and in another claim", c.namespace, c.displayPath(local), v.Claim)
		default:
			p.Spec.InitialVolumes = append(p.Spec.InitialVolumes, inplace.InitialVolume{Path: v.Path, Claim: v.Claim, File: v.File})
			p.Status = p.Spec.InitialStatus()
		}
	}

	for _, v := range deleted {
		if !inplace.Overlaps(p.Status.Volumes, v.Path) {
			c.refuse("", `run "skein volume undelete `+v.Claim+" -n "+c.namespace+`"; to start without that data, `+c.removeHint(v),
				"the data of %s is in the deleted persistentvolumeclaim/%s", c.displayPath(filepath.FromSlash(v.Path)), v.Claim)
		}
	}
}

func (c *converter) removeHint(v inplace.Volume) string {
	return `run "skein volume rm ` + v.Claim + " -n " + c.namespace + `"`
}

// volumeOfClaim returns the path that a claim stores. A deletion removes the claim's source, so that only
// its name remains.
func (c *converter) volumeOfClaim(claim StoredClaim) (_ inplace.Volume, ok bool) {
	spec := &c.placing.Spec
	if source := claim.Annotations[SourceAnnotation]; source != "" || c.isExternal(claim.Name) {
		return spec.VolumeFor(claim.Name, source)
	}

	paths := c.placedPaths()
	for _, name := range []string{claim.Name, withoutNumber(claim.Name)} {
		for _, path := range paths {
			v := inplace.Volume{Path: path, Claim: claim.Name, File: strings.HasPrefix(name, "file-")}
			source := spec.SourceOf(v)
			if name == inplace.ClaimName(source) || name == preferredName(source) {
				return v, true
			}
		}
	}
	return inplace.Volume{}, false
}

// withoutNumber removes the suffix that a conversion appends to a name that is taken.
func withoutNumber(name string) string {
	i := strings.LastIndexByte(name, '-')
	if _, err := strconv.Atoi(name[i+1:]); i < 0 || err != nil {
		return name
	}
	return name[:i]
}

// placedPaths returns the paths on the node that the services of a project in place mount.
func (c *converter) placedPaths() (paths []string) {
	for _, s := range c.allServices() {
		for _, m := range c.ownMounts(s) {
			options := c.project.Volumes[m.Source].DriverOpts
			switch {
			case c.isPlaced(m):
				paths = append(paths, c.nodePath(m.Source, m.relative, m.inHome))
			case m.Type == types.VolumeTypeVolume && slices.Contains(strings.Split(options["o"], ","), "bind"):
				paths = append(paths, c.devicePath(m.Source))
			}
		}
	}
	return paths
}

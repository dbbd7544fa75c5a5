package compose

import (
	"cmp"
	"path/filepath"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/skein-dev/skein/internal/project/inplace"
)

// Older releases did not record the source of a claim (see SourceAnnotation). They named the claim
// after the volume's key or the directory's path, and appended "-folder" if an earlier service had
// taken that name. This file matches those legacy claims to sources.

// A candidate is a mount in the Compose file whose data may be in a legacy claim.
type candidate struct {
	volumeMount
	source, legacyName string
	directory          bool
}

// candidates returns the mounts whose sources have no claim yet, including the mounts of services
// in inactive profiles.
func (c *converter) candidates() []candidate {
	var out []candidate
	for _, s := range c.allServices() {
		for _, m := range c.ownMounts(s) {
			match := candidate{volumeMount: m}
			switch defined := c.project.Volumes[m.Source]; {
			case c.isLocal(m) && !isFile(m.Source):
				match.source = c.localSource(sourceDirectory, m.Source)
				match.legacyName = c.legacyDirectoryName(m.Source)
				match.directory = true
			case m.Type != types.VolumeTypeVolume || bool(defined.External) || slices.Contains([]string{"none", "tmpfs"}, defined.DriverOpts["type"]):
				continue
			case m.Source == "":
				match.source = anonymousSource(s.Name, m.Target)
				match.legacyName = objectName(s.Name + "-" + m.Target)
			default:
				match.source = c.volumeSource(m.Source)
				match.legacyName = cmp.Or(objectName(m.Source), "data")
			}
			if c.claims.names[match.source] == "" {
				out = append(out, match)
			}
		}
	}
	return out
}

func (c *converter) legacyDirectoryName(path string) string {
	return cmp.Or(objectName(c.relative(path)), "data")
}

func (s *claimSet) usesOf(claim string) []ClaimUse {
	return slices.DeleteFunc(slices.Clone(s.stored.Uses), func(u ClaimUse) bool { return u.Claim != claim })
}

// mayStore reports whether claim could hold the data of m, judging by the claim's name, annotations
// and current mounts.
func (c *converter) mayStore(claim StoredClaim, m candidate) bool {
	if preferred := preferredName(m.source); claim.Name == uniqueName(preferred, m.source) || claim.Name == preferred && preferred != m.legacyName {
		return true // the claim was restored from a backup, or deleted with its data kept
	} else if preferred != m.legacyName && c.claims.find(preferred) != nil {
		return false
	}
	if IsLocal(m.source) && claim.Name == inplace.ClaimName(m.source) {
		return true // a project in place had converted the path
	}
	if suffix, ok := strings.CutPrefix(claim.Name, m.legacyName); !ok || strings.ReplaceAll(suffix, "-folder", "") != "" {
		return false
	}
	uses := c.claims.usesOf(claim.Name)
	if !m.directory {
		return claim.Annotations[ChecksumAnnotation] == ""
	}
	if _, small := smallFiles(m.Source, nil); small && m.ReadOnly && !slices.ContainsFunc(uses, m.matches) {
		return false // the older release mounted this directory from a Secret
	}
	return !slices.ContainsFunc(uses, func(u ClaimUse) bool { return u.FromImage })
}

// matches reports whether u, a mount in a stored workload, has the same container and target as m.
func (m candidate) matches(u ClaimUse) bool {
	return u.Container == objectName(m.owner.Name) && filepath.ToSlash(filepath.Clean(u.Target)) == m.Target
}

// adoptLegacyClaims assigns a source to each claim that has none. It first matches claims by how
// the stored workloads mount them, and then by name alone. It refuses the file if a match is
// ambiguous.
func (c *converter) adoptLegacyClaims() {
	unassigned := slices.DeleteFunc(slices.Clone(c.claims.stored.Claims), func(claim StoredClaim) bool {
		return claim.Annotations[SourceAnnotation] != "" || c.isExternal(claim.Name)
	})
	if len(unassigned) == 0 {
		return
	}
	mounts := c.candidates()
	var adopted []candidate
	for _, byUse := range []bool{true, false} {
		var rest []StoredClaim
		before := len(adopted)
		for _, claim := range unassigned {
			var found []candidate
			for _, m := range mounts {
				sameSource := func(other candidate) bool { return other.source == m.source }
				if !slices.ContainsFunc(found, sameSource) && !slices.ContainsFunc(adopted[:before], sameSource) &&
					(!byUse || slices.ContainsFunc(c.claims.usesOf(claim.Name), m.matches)) && c.mayStore(claim, m) {
					found = append(found, m)
				}
			}
			switch {
			case len(found) == 0:
				rest = append(rest, claim)
			case len(found) > 1:
				c.refuse(found[0].at, "annotate the claim with the data that it stores, for example: "+c.assignCommand(claim, found[0].source),
					"the claim %s is from an older release, and may store %s or %s (%s)", claim.Name, found[0].source, found[1].source, found[1].at)
			case c.claims.names[found[0].source] != "":
				c.refuse(found[0].at, "annotate the claim that you want to use, for example: "+c.assignCommand(claim, found[0].source),
					"the claims %s and %s are from an older release, and either may store %s", c.claims.names[found[0].source], claim.Name, found[0].source)
			default:
				c.claims.names[found[0].source] = claim.Name
				adopted = append(adopted, found[0])
			}
		}
		unassigned = rest
	}
	for _, m := range adopted {
		if m.directory {
			c.checkSeparateCopy(m)
		}
	}
}

// isExternal reports whether the file declares an external volume with the same name as claim.
func (c *converter) isExternal(claim string) bool {
	return slices.ContainsFunc(sortedKeys(c.project.Volumes), func(key string) bool {
		v := c.project.Volumes[key]
		return bool(v.External) && objectName(v.Name) == claim
	})
}

func (c *converter) assignCommand(claim StoredClaim, source string) string {
	command := c.annotateCommand(claim.Name, source)
	if claim.Deleted {
		return "skein -n " + c.namespace + " volume undelete " + claim.Name + " && " + command
	}
	return command
}

// checkSeparateCopy refuses a directory that an older release stored twice: in its own claim, and
// in the claim of a parent directory. Services may have written to both copies.
func (c *converter) checkSeparateCopy(m candidate) {
	claim := c.claims.find(c.claims.names[m.source])
	if claim.Name == preferredName(m.source) {
		return // not a legacy claim
	}
	for _, source := range sortedKeys(c.claims.names) {
		parent, ok := c.localRootOf(source)
		if _, inside := parent.contains(m.Source); !ok || !inside || source == m.source {
			continue
		}
		uses := c.claims.usesOf(claim.Name)
		if len(uses) > 0 && !slices.ContainsFunc(uses, func(u ClaimUse) bool { return !u.ReadOnly }) {
			c.warn(m.at, "%s is now mounted from claim %s; the read-only copy in claim %s is no longer used", c.displayPath(m.Source), c.claims.names[source], claim.Name)
			delete(c.claims.names, m.source)
			return
		}
		c.refuse(m.at, `merge the copies with "skein cp", then keep the first copy with "`+c.assignCommand(*claim, m.source)+`"; to keep the second copy instead, set the annotation to `+sourceNone,
			"an older release stored %s twice, first in claim %s and second in a subdirectory of claim %s, and the copies may differ", c.displayPath(m.Source), claim.Name, c.claims.names[source])
		return
	}
}

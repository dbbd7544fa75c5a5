package compose

import (
	"cmp"
	"fmt"
	"regexp"
)

// mirroredClass is the built-in StorageClass of mirrored volumes.
const mirroredClass = "mirrored"

// volumeExtension holds the x-skein key of a top-level volume.
type volumeExtension struct {
	mirrored bool
	size     string // a quantity, or ""
}

var validSize = regexp.MustCompile(`^[0-9]+(\.[0-9]+)?([KMGTPE]i)?$`)

// volumeExtension parses the x-skein key of a top-level volume. It refuses unknown options, because
// a misspelled one would leave the data unprotected.
func (c *converter) volumeExtension(key string) (out volumeExtension) {
	const example = "for example, x-skein: {mirrored: true, size: 5G}"
	raw, present := c.project.Volumes[key].Extensions["x-skein"]
	if !present {
		return out
	}
	options, ok := raw.(map[string]any)
	if !ok {
		c.refuse(c.sources.at("volumes", key, "x-skein"), example, "x-skein must be a mapping")
	}
	for _, name := range sortedKeys(options) {
		at, value := c.sources.at("volumes", key, "x-skein", name), fmt.Sprint(options[name])
		switch name {
		case "mirrored":
			if out.mirrored = value == "true"; !out.mirrored && value != "false" {
				c.refuse(at, example, "x-skein: mirrored must be true or false, not %q", value)
			}
		case "size":
			if out.size = sizeToQuantity(value); !validSize.MatchString(out.size) {
				c.refuse(at, example, "x-skein: invalid size %q", value)
			}
		default:
			c.refuse(at, "the options are mirrored and size", "x-skein: unknown option %q", name)
		}
	}
	return out
}

// apply adds the options to the claim of the volume with the given key.
func (e volumeExtension) apply(c *converter, key string, claim *claimSpec) {
	if claim.size = cmp.Or(e.size, claim.size); !e.mirrored {
		return
	}
	claim.size = cmp.Or(claim.size, claimSize) // the whole size is reserved
	stored := c.claims.find(c.claimName(claim.Source))
	if stored == nil || stored.Deleted || stored.Class == mirroredClass { // the class of a claim cannot change
		claim.spec = object{"storageClassName": mirroredClass}
	}
	if stored != nil && !stored.Deleted && !stored.Mirrored {
		c.warn(c.sources.at("volumes", key, "x-skein"), `the volume %s already exists and is not mirrored; convert it with "skein volume mirror %s -n %s"`, key, stored.Name, c.namespace)
	}
}

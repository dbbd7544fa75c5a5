package compose

import (
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/skein-dev/skein/internal/project/hostpaths"
)

// mayCreateSource reports whether the source of a bind mount is created if it is missing.
func (m volumeMount) mayCreateSource() bool { return m.Bind == nil || bool(m.Bind.CreateHostPath) }

// bindsDevice reports whether the driver_opts of a volume mount a host directory.
func bindsDevice(options types.Options) bool {
	return options["type"] == "none" && strings.Contains(options["o"], "bind")
}

// bindsReadOnly reports whether the options of a volume make its mount m read-only.
func (c *converter) bindsReadOnly(m volumeMount, options types.Options) bool {
	if !bindsDevice(options) || !slices.Contains(strings.Split(options["o"], ","), "ro") {
		return false
	}
	if c.isFromEarlierRelease() {
		c.warnUntilFixed(m.at, `the volume %s is writable despite its option ro; add ":ro" to the mount`, m.Source)
		return false
	}
	return true
}

// recordRequiredPaths adds the host paths that Docker would not create to the annotations of the
// Namespace. The services of inactive profiles count, because they may be running.
func (c *converter) recordRequiredPaths(annotations map[string]string) {
	var paths []string
	for _, s := range c.allServices() {
		for _, m := range c.ownMounts(s) {
			isRequired := m.Type == types.VolumeTypeVolume || !m.mayCreateSource()
			if name := c.hostPathOf(m); name != "" && isRequired {
				paths = append(paths, name)
			}
		}
	}
	put(annotations, hostpaths.AnnotationRequired, hostpaths.FormatList(paths))
}

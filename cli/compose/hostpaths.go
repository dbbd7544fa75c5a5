package compose

import (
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

// recordRequiredPaths adds the host paths that Docker would not create to the annotations of the
// Namespace. The services of inactive profiles count, because they may be running.
func (c *converter) recordRequiredPaths(annotations map[string]string) {
	var paths []string
	for _, s := range c.allServices() {
		for _, m := range c.ownMounts(s) {
			options := c.project.Volumes[m.Source].DriverOpts
			switch {
			case m.Type == types.VolumeTypeVolume && bindsDevice(options):
				paths = append(paths, c.devicePath(m.Source))
			case m.Type == types.VolumeTypeBind && !c.isLocal(m) && !m.mayCreateSource():
				paths = append(paths, c.nodePath(m.Source, m.relative, m.inHome))
			}
		}
	}
	put(annotations, hostpaths.AnnotationRequired, hostpaths.FormatRequired(paths))
}

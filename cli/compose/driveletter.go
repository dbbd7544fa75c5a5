package compose

import (
	"path"
	"regexp"

	"github.com/compose-spec/compose-go/v2/types"
)

var driveLetter = regexp.MustCompile(`^([A-Za-z]):(/.*)$`)

// checkDriveLetters refuses a mount such as "d:/data". The Compose format reads it as one Windows path, so the
// service would write to /data without a volume. Docker refuses it too.
func (c *converter) checkDriveLetters() {
	for _, name := range c.project.ServiceNames() {
		service := c.project.Services[name]
		for i, m := range c.ownMounts(service) {
			if match := driveLetter.FindStringSubmatch(misreadPath(service.Volumes[i])); match != nil {
				hint := `write the mount as "{type: volume, source: ` + match[1] + ", target: " + match[2] + `}", or give the volume a longer name`
				c.refuse(m.at, hint, "volumes: %s is read as a path on a Windows drive, and not as the volume %s", quote(match[0]), match[1])
			}
		}
	}
}

// misreadPath returns the part of a mount that may be a name and a target, or "". With a mode, as in "d:/data:ro",
// the parser takes that for the target.
func misreadPath(v types.ServiceVolumeConfig) string {
	switch {
	case v.Source == "":
		return v.Target
	case v.Type == types.VolumeTypeBind && !path.IsAbs(v.Target):
		return v.Source
	}
	return ""
}

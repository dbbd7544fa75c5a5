package containerspec

import (
	"github.com/skein-dev/skein/internal/project/mountopts"
	"github.com/skein-dev/skein/runtime/volume"
)

// VolumeRoot returns the owner and mode of a new volume's root, or nil for the default.
func VolumeRoot(o mountopts.Options) *volume.Root {
	if o.Mode == nil {
		return nil
	}
	uid, gid := MountOwner(o)
	return &volume.Root{Mode: *o.Mode, UID: uid, GID: gid}
}

// MountOwner returns the owner that mount options name. Both IDs default to 0.
func MountOwner(o mountopts.Options) (uid, gid int) {
	if o.UID != nil {
		uid = int(*o.UID)
	}
	if o.GID != nil {
		gid = int(*o.GID)
	}
	return uid, gid
}

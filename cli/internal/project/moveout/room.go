package moveout

import (
	"cmp"
	"maps"
	"path/filepath"
	"slices"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/volumeswap"
	"github.com/skein-dev/skein/internal/docker/dockerengine"
	"github.com/skein-dev/skein/internal/storage/headroom"
	"github.com/skein-dev/skein/internal/text/bytesize"
)

const (
	// spareRoom is left free on each disk, in bytes, because the cluster's own state may be there.
	spareRoom = 100 << 20
	// imageExpansion estimates how much more than its compressed layers an image needs while it is loaded.
	imageExpansion = 3
)

// checkRoom returns an error if a disk cannot hold the volumes and images in addition to what they replace.
// volumeDisk has this node's claims, and may be the zero value.
func (c *command) checkRoom(plans []*plan, volumeDisk volumeswap.Disk) error {
	dockerRoot := c.Info.DockerRootDir
	type demand struct {
		path        string
		free, bytes int64
	}
	demands := map[uint64]*demand{}
	add := func(path string, bytes int64) error {
		disk, err := volumeswap.DiskOf(path)
		if err != nil {
			return err
		}
		if demands[disk.Device] == nil {
			demands[disk.Device] = &demand{path: path, free: disk.Free, bytes: spareRoom}
		}
		demands[disk.Device].bytes += bytes
		return nil
	}

	var errs []error
	counted := map[string]bool{}
	for _, p := range plans {
		for _, v := range p.volumes {
			if !v.isRenamed() {
				errs = append(errs, add(cmp.Or(v.Path, filepath.Join(dockerRoot, "volumes")), v.size))
			}
		}
		for _, e := range p.images {
			if e.InDocker == "" && !counted[e.Digest] {
				counted[e.Digest] = true
				errs = append(errs, add(dockerengine.ImageRoot(c.Info, dockerengine.ContainerdConfig), imageExpansion*e.Size))
			}
		}
	}

	for _, device := range slices.Sorted(maps.Keys(demands)) {
		if d := demands[device]; d.bytes > d.free {
			errs = append(errs, clierr.Failed("free some space there, and run the command again", "the disk of %s has %s free, but the move needs about %s; nothing was changed",
				d.path, bytesize.BinaryWithUnit(d.free), bytesize.BinaryWithUnit(d.bytes)))
		}
	}
	if err := clierr.Join(errs); err != nil {
		return err
	}

	if d := demands[volumeDisk.Device]; d != nil {
		volumeDisk.Free -= d.bytes - spareRoom
	}
	return c.checkRoomToResume(plans, volumeDisk)
}

// checkRoomToResume returns an error if a failed move would leave running services stopped. skein resumes them
// only after it has read Docker's writes into new volumes. disk has what the move leaves free.
func (c *command) checkRoomToResume(plans []*plan, disk volumeswap.Disk) error {
	var needed int64
	for _, p := range plans {
		for _, v := range p.volumes {
			if len(p.services) > 0 && !v.unused && v.node == c.Node && !v.IsLocal() {
				needed += v.size
			}
		}
	}

	missing := needed + headroom.ForReservations(disk.Size) - disk.Free
	if disk.Size == 0 || needed == 0 || missing <= 0 {
		return nil
	}
	return clierr.Failed(`free that space; to move without it, first stop each project with "skein down -p NAME", which keeps its volumes`,
		"if Docker failed, skein could not resume: its disk on %s lacks about %s for another copy of the volumes; nothing was changed",
		c.Node, bytesize.BinaryWithUnit(missing))
}

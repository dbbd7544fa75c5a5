package plan

import (
	"maps"

	"github.com/skein-dev/skein/internal/storage/headroom"
	"github.com/skein-dev/skein/internal/text/bytesize"
)

const freeSpaceHint = `free some space; "docker system df" shows what Docker could delete`

// checkRoom refuses the projects that do not fit on the disk. An image is stored packed and unpacked.
// A renamed volume needs no room.
func checkRoom(in *Input, projects []*Project) {
	if in.Disk.Size == 0 {
		return
	}

	free := in.Disk.Free - headroom.ForReservations(in.Disk.Size)
	counted := map[string]bool{}
	for _, p := range projects {
		if len(p.Problems) > 0 || p.Interrupted(in.Node) {
			continue
		}

		var needed int64
		for _, v := range p.Imports {
			needed += v.room(in)
		}
		images := map[string]bool{}
		for _, c := range p.Containers {
			if !counted[c.Image] && !images[c.Image] {
				images[c.Image] = true
				needed += in.Images[c.Image].Size * 3 / 2
			}
		}

		if needed > free {
			p.refuse(freeSpaceHint, "its images and volumes need %s on %s, but only %s is free before the disk is 90%% full",
				bytesize.Decimal(needed), in.Node, bytesize.Decimal(max(free, 0)))
			continue
		}
		free -= needed
		for id := range images {
			counted[id] = true
		}
	}
}

// room returns the bytes that a volume needs on the disk of skein's volumes.
func (v Import) room(in *Input) (bytes int64) {
	if v.Copied && v.destination(in.Volumes[v.Name]).Disk.Device == in.Disk.Device {
		bytes += v.Bytes
	}
	if v.Mirror {
		bytes += v.Bytes
	}
	return bytes
}

// checkFallbackRoom refuses the projects whose copied volumes do not fit a second time on Docker's disks.
func checkFallbackRoom(in *Input, projects []*Project) {
	reserved := map[uint64]int64{} // by device
	for _, p := range projects {
		if len(p.Problems) > 0 || p.Interrupted(in.Node) {
			continue
		}

		needed := maps.Clone(reserved)
		for _, v := range p.Imports {
			if !v.Copied {
				continue
			}
			disk := in.Volumes[v.Name].Disk
			needed[disk.Device] += v.Bytes
			if needed[disk.Device] > disk.Free {
				p.refuse(freeSpaceHint, "a fallback needs %s on the disk of %s, but only %s is free",
					bytesize.Decimal(needed[disk.Device]), v.Path, bytesize.Decimal(disk.Free))
				break
			}
		}
		if len(p.Problems) == 0 {
			reserved = needed
		}
	}
}

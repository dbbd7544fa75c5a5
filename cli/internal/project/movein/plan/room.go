package plan

import (
	"maps"

	"github.com/skein-dev/skein/internal/storage/headroom"
	"github.com/skein-dev/skein/internal/text/bytesize"
)

const freeSpaceHint = `free some space; "docker system df" shows what Docker could delete`

// checkRoom refuses the projects that do not fit on the disk. An image is stored packed and unpacked,
// and a fallback copies each volume again.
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
			needed += 2 * v.Bytes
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

// checkFallbackRoom refuses the projects whose volumes do not fit a second time on Docker's disks, which
// need not be skein's.
func checkFallbackRoom(in *Input, projects []*Project) {
	reserved := map[uint64]int64{} // by device
	for _, p := range projects {
		if len(p.Problems) > 0 || p.Interrupted(in.Node) {
			continue
		}

		needed := maps.Clone(reserved)
		for _, v := range p.Imports {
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

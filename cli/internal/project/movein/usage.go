package movein

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/skein-dev/skein/cli/internal/handover"
	"github.com/skein-dev/skein/cli/internal/project/movein/plan"
	"github.com/skein-dev/skein/cli/internal/volumeswap"
	"github.com/skein-dev/skein/internal/docker/dockerengine"
)

// measure returns the usage of a volume that Docker stores itself. Its files may change meanwhile.
// mayBeTaken means that an interrupted move may have renamed its directory.
func measure(ctx context.Context, volume dockerengine.Volume, mayBeTaken bool) (plan.DockerVolume, error) {
	out := plan.DockerVolume{Volume: volume, Empty: true}
	if volume.Driver != "local" || volume.Options["device"] != "" {
		return out, nil
	}

	// The directory may be a link to a larger disk. A fallback must then replace its target.
	var err error
	out.Mountpoint, err = filepath.EvalSymlinks(volume.Mountpoint)
	if errors.Is(err, fs.ErrNotExist) && mayBeTaken {
		return plan.DockerVolume{Volume: volume}, nil
	}
	if err == nil {
		out.Disk, err = volumeswap.DiskOf(out.Mountpoint)
	}
	if err != nil {
		return out, fmt.Errorf("locate Docker's volume %s: %w", volume.Name, err)
	}

	counted := map[uint64]bool{}
	err = filepath.Walk(out.Mountpoint, func(path string, info fs.FileInfo, err error) error {
		if errors.Is(err, fs.ErrNotExist) && path != out.Mountpoint {
			return nil
		}
		if errors.Is(err, syscall.ENAMETOOLONG) { // a rename moves such a tree too
			out.Empty = false
			return nil
		}
		if err != nil {
			return err
		}

		out.Empty = out.Empty && info.IsDir()
		bytes, linkedInode := diskUsage(info)
		if linkedInode == 0 || !counted[linkedInode] {
			counted[linkedInode] = true
			out.Bytes += bytes
			out.Length += info.Size()
		}
		return ctx.Err()
	})
	if err != nil {
		return out, fmt.Errorf("measure Docker's volume %s: %w", volume.Name, err)
	}
	return out, nil
}

// findDestinations sets the places that a measured volume can have in skein.
func findDestinations(volume *plan.DockerVolume, storage handover.Storage) {
	parent := filepath.Dir(volume.Mountpoint)
	volume.Own = plan.Destination{Renamable: volumeswap.CanRename(parent, storage.VolumeDir), Disk: storage.Disk()}

	shared := storage.SharedPath(volume.Name)
	_, err := os.Lstat(shared)
	volume.Shared = plan.Destination{Path: shared, Exists: err == nil, Renamable: volumeswap.CanRename(parent, storage.SharedDir)}
	volume.Shared.Disk, _ = volumeswap.DiskOf(storage.SharedDir) // the copy reports a full disk
}

package movein

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"github.com/skein-dev/skein/cli/internal/project/movein/plan"
	"github.com/skein-dev/skein/cli/internal/volumeswap"
	"github.com/skein-dev/skein/internal/docker/dockerengine"
)

// measure returns the usage of a volume that Docker stores itself. Its files may change meanwhile.
func measure(ctx context.Context, volume dockerengine.Volume) (plan.DockerVolume, error) {
	out := plan.DockerVolume{Volume: volume, Empty: true}
	if volume.Driver != "local" || volume.Options["device"] != "" {
		return out, nil
	}

	// The directory may be a link to a larger disk. A fallback must then replace its target.
	var err error
	out.Mountpoint, err = filepath.EvalSymlinks(volume.Mountpoint)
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

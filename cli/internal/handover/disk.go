package handover

import (
	"context"
	"path/filepath"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/volumeswap"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Storage describes where the node stores volumes. It is the zero value until all nodes can transfer them.
type Storage struct {
	VolumeDir, SharedDir string
	MirrorsByDefault     bool
}

func readStorage(ctx context.Context, cluster *client.Cluster, node string) (Storage, error) {
	response, err := cluster.DescribeVolumeDirectories(ctx, &skeinv1.DescribeVolumeDirectoriesRequest{Node: node})
	if connect.CodeOf(err) == connect.CodeUnimplemented { // during a rolling upgrade
		return Storage{}, nil
	}
	return Storage{VolumeDir: response.GetVolumes(), SharedDir: response.GetShared(), MirrorsByDefault: response.GetMirrorsByDefault()}, err
}

// Disk returns the disk of the volumes, or the zero value if that is unknown.
func (s Storage) Disk() volumeswap.Disk {
	if s.VolumeDir == "" {
		return volumeswap.Disk{}
	}
	disk, _ := volumeswap.DiskOf(s.VolumeDir) // zero after an error
	return disk
}

// DataPath returns the directory that has the files of a directory volume.
func (s Storage) DataPath(id string) string { return filepath.Join(s.VolumeDir, id, "data") }

// SharedPath returns the directory for a volume of Docker's to which several projects write.
func (s Storage) SharedPath(name string) string { return filepath.Join(s.SharedDir, name, "data") }

package volume

import (
	"context"
	"errors"
	"io/fs"

	"github.com/skein-dev/skein/runtime/volume/replication"
)

// A Backend stores the persistent volumes of one kind. The Store does the rest in the same way for
// all kinds: initial content, fsGroup, subPaths and the mounts of containers.
//
// Each kind detaches and removes its volumes when the leader reassigns them.
//
// An attached volume is a directory that contains the data directory, which Pods mount, and the
// identity file.
type Backend interface {
	// Create creates a volume atomically. fill writes the content of the volume's directory.
	Create(ctx context.Context, v Persistent, fill func(dir string) error) error
	// Attach makes a volume available on this node and returns its directory. It returns
	// fs.ErrNotExist if the volume has not been created here.
	Attach(ctx context.Context, v Persistent) (dir string, err error)
	// List lists the volumes on this node, and reports for each whether its claim was deleted.
	List() (deleted map[string]bool, err error)
	// Usage measures a volume.
	Usage(id string, deleted bool) (Usage, error)
}

// MirrorsDir is the subdirectory of KeepDir and of RunDir that belongs to mirrored volumes.
const MirrorsDir = ".mirrors"

// backend returns the Backend of a volume that is on this node.
func (s *Store) backend(id string) Backend {
	if s.Mirrored != nil {
		if listed, err := s.Mirrored.List(); err == nil {
			if _, ok := listed[id]; ok {
				return s.Mirrored
			}
		}
	}
	return directories{s}
}

// locate returns the mount of a mirrored volume, for backups. It has no index, which would take
// space from the user's data.
func (s *Store) locate(id string) (replication.Location, error) {
	if s.backend(id) != s.Mirrored {
		return replication.Location{}, nil
	}
	dir, err := s.Mirrored.Attach(context.Background(), Persistent{ID: id})
	if errors.Is(err, fs.ErrNotExist) {
		err = replication.ErrNoVolume
	}
	return replication.Location{Dir: dir}, err
}

// directories is the Backend of volumes that are plain directories in Config.KeepDir.
type directories struct{ *Store }

package volume

import (
	"context"
	"time"
)

// A Backend stores the persistent volumes of one kind. The Store does the rest in the same way for
// all kinds: initial content, fsGroup, subPaths and the mounts of containers.
//
// An attached volume is a directory that contains the data directory, which Pods mount, and the
// identity file.
type Backend interface {
	// Create creates a volume atomically. fill writes the content of the volume's directory.
	Create(ctx context.Context, v Persistent, fill func(dir string) error) error
	// Attach makes a volume available on this node and returns its directory. It returns
	// fs.ErrNotExist if the volume has not been created here.
	Attach(ctx context.Context, v Persistent) (dir string, err error)
	// Detach gives up a volume to the owner with the given generation. No Pod may have it mounted.
	Detach(ctx context.Context, id string, generation int64) error
	// Usage measures a volume, which may be in the trash.
	Usage(id string, deleted bool) (Usage, error)
	// Remove moves a volume to the trash, and deletes its data if now is after until.
	Remove(id string, until, now time.Time) error
}

// directories is the Backend of volumes that are plain directories in Config.KeepDir.
type directories struct{ *Store }

package layerstore

import (
	"context"
	"fmt"
	"time"
)

// A Copy makes one upper directory equal to another, including its whiteouts. No container may use the
// destination. The links in both directories are never followed.
type Copy struct {
	from, to string
	// copied has the regular files that need no further copy while their stamps stay the same.
	copied map[string]stamp
}

type stamp struct {
	inode   uint64
	changed time.Time
}

// NewCopy returns the copy between two existing directories.
func NewCopy(from, to string) *Copy { return &Copy{from: from, to: to} }

// Ahead copies the files while a container still writes to them. The result is incomplete until Finish.
func (c *Copy) Ahead(ctx context.Context) error { return c.wrap(c.run(ctx, true)) }

// Finish copies what has changed since Ahead, or everything, and syncs the destination.
func (c *Copy) Finish(ctx context.Context) error { return c.wrap(c.run(ctx, false)) }

func (c *Copy) wrap(err error) error {
	if err != nil {
		return fmt.Errorf("copy %s to %s: %w", c.from, c.to, err)
	}
	return nil
}

// Usage describes the size of a layer.
type Usage struct {
	Bytes int64  // on the disk
	Where string // the deepest directory of the container that has most of them
}

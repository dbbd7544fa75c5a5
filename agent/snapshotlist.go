package agent

import (
	"context"
	"errors"
	"os"

	"github.com/skein-dev/skein/agent/api/backend"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/runc/transfer"
)

// maxListedFiles limits the listing of a directory in a snapshot of a mirrored volume.
const maxListedFiles = 2000

// listSnapshot lets the API list a directory in a snapshot on this node.
func (g *volumeGroup) listSnapshot(ctx context.Context, volume, snapshot, path string) (*skeinv1.SnapshotListing, error) {
	if g.mirrors == nil {
		return nil, errors.New("the node does not support mirrored volumes")
	}

	listing := &skeinv1.SnapshotListing{}
	var entries []transfer.Entry
	err := g.mirrors.ReadSnapshot(ctx, volume, snapshot, func(data *os.File) (err error) {
		entries, listing.Truncated, err = transfer.ListBeneath(data, path, maxListedFiles)
		return err
	})
	if _, ok := errors.AsType[*transfer.SourceError](err); ok {
		return nil, backend.CopyError{Err: err}
	}
	if err != nil {
		return nil, err
	}

	for _, e := range entries {
		listing.Entries = append(listing.Entries, &skeinv1.SnapshotEntry{Name: []byte(e.Name), Mode: e.Mode, Size: e.Size, Modified: e.Modified})
	}
	return listing, nil
}

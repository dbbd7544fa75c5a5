package releasefiles

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/skein-dev/skein/agent/internal/keylock"
	"github.com/skein-dev/skein/agent/volume/fileedit"
	"github.com/skein-dev/skein/agent/volume/fileversions"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A node is the leader's access to the versions and volumes of one node.
type node interface {
	list(ctx context.Context, namespace string) (storedUnixMs map[string]int64, err error)
	delete(ctx context.Context, req *skeinv1.DeleteFileVersionsRequest) error
	exportTo(ctx context.Context, namespace string, ids []string, w io.Writer) error
	importFrom(ctx context.Context, namespace string, r io.Reader) error
	edit(ctx context.Context, req *skeinv1.EditVolumeRequest) (*skeinv1.EditVolumeResponse, error)
}

// localNode is this node.
type localNode struct {
	name     string
	versions *fileversions.Store
	volumes  Volumes
	editing  keylock.Set // by volume ID
}

func (n *localNode) wrap(err error) error {
	if err == nil {
		return nil
	}
	return failure("node %s: %v", n.name, err)
}

func (n *localNode) list(_ context.Context, namespace string) (map[string]int64, error) {
	versions, err := n.versions.List(namespace)
	stored := map[string]int64{}
	for id, at := range versions {
		stored[id] = at.UnixMilli()
	}
	return stored, n.wrap(err)
}

func (n *localNode) delete(_ context.Context, req *skeinv1.DeleteFileVersionsRequest) error {
	return n.wrap(n.versions.Delete(req.GetNamespaceUid(), req.GetIds(), time.UnixMilli(req.GetBeforeUnixMs())))
}

func (n *localNode) exportTo(_ context.Context, namespace string, ids []string, w io.Writer) error {
	return n.wrap(n.versions.Export(namespace, ids, w))
}

func (n *localNode) importFrom(_ context.Context, namespace string, r io.Reader) error {
	return n.wrap(n.versions.Import(namespace, r))
}

// edit returns when ctx is done, even if the volume's I/O is blocked. The next edit of that volume then
// waits for this one, which stops before its next file.
func (n *localNode) edit(ctx context.Context, req *skeinv1.EditVolumeRequest) (*skeinv1.EditVolumeResponse, error) {
	unlock, err := n.editing.Lock(ctx, []string{req.GetVolume().GetId()})
	if err != nil {
		return nil, err
	}

	var paths []string
	done := make(chan error, 1)
	go func() {
		defer unlock()
		done <- n.volumes.WithData(ctx, req.GetVolume(), func(dir string) (err error) {
			paths, err = n.runStep(ctx, req, dir)
			return err
		})
	}()
	select {
	case <-ctx.Done():
		return nil, ctx.Err()
	case err = <-done:
	}

	if conflict, ok := errors.AsType[*fileedit.ConflictError](err); ok {
		return &skeinv1.EditVolumeResponse{Conflict: conflict.Path}, nil
	}
	return &skeinv1.EditVolumeResponse{Paths: paths}, n.wrap(err)
}

func (n *localNode) runStep(ctx context.Context, req *skeinv1.EditVolumeRequest, dir string) ([]string, error) {
	edit := fileedit.Edit{
		Dir: dir, Versions: n.versions, Namespace: req.GetNamespaceUid(), Claim: req.GetClaim(),
		From: req.GetFrom(), To: req.GetTo(), Delete: req.GetDelete(),
	}
	switch req.GetStep() {
	case skeinv1.EditStep_EDIT_STEP_CHECK:
		return edit.Check(ctx)
	case skeinv1.EditStep_EDIT_STEP_SAVE:
		return edit.Save(ctx, time.UnixMilli(req.GetNowUnixMs()))
	case skeinv1.EditStep_EDIT_STEP_WRITE:
		return edit.Write(ctx)
	default:
		return nil, fmt.Errorf("unknown step %v", req.GetStep())
	}
}

package pathmoves

import (
	"context"
	"io"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/volumes"
	"github.com/skein-dev/skein/agent/leader/pathmoves"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/backup/backupsource"
	"github.com/skein-dev/skein/internal/storage/damage"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const writerName = "skein volume mirror"

// The leader's controller reaches the nodes and the volumes through these methods.
var _ pathmoves.API = (*Server)(nil)

// CopyIn creates a claim from the files of a path.
func (s *Server) CopyIn(ctx context.Context, step pathmoves.Step, manifest []byte, progress func(pathmoves.Progress)) (notes []string, nodeFailed bool, err error) {
	notes, err = s.Volumes.FillClaim(ctx, volumes.Filling{
		Namespace: step.GetNamespace(), Claim: step.Volume.Claim, Node: step.Node, Manifest: manifest, Bytes: step.Volume.Bytes,
		Fill: func(ctx context.Context, start *skeinv1.FillVolumeStart) (*skeinv1.FilledVolume, error) {
			filled, err := s.host(step.Node).copyPath(ctx, &skeinv1.CopyPathRequest{Step: step.PathStep, Fill: start}, progress)
			nodeFailed = err != nil && !s.IsUnavailable(err)
			return filled, err
		},
	})
	return notes, nodeFailed, err
}

// CopyBack copies the files of a claim to a directory beside their path.
func (s *Server) CopyBack(ctx context.Context, step pathmoves.Step, progress func(read, total int64)) error {
	readCtx, meter := backupsource.WithMeter(ctx)
	defer reportEvery(progressInterval, func() { progress(meter.Counts()) })()

	return pipe(
		func(w io.Writer) error {
			saved, err := s.Volumes.WriteArchive(readCtx, &skeinv1.SaveVolumeRequest{Namespace: step.GetNamespace(), Claim: step.Volume.Claim}, w)
			if damaged := saved.GetDamaged(); len(damaged) > 0 {
				return refuseDamage(step.GetNamespace(), step.Volume, damage.ReportOf(damaged[0].GetReport()))
			}
			return err
		},
		func(archive io.Reader) error { return s.host(step.Node).stage(ctx, step.PathStep, archive) })
}

// Settle has the node put a copy in its place, or undo the steps of a canceled move.
func (s *Server) Settle(ctx context.Context, step pathmoves.Step) (notes []string, err error) {
	return s.host(step.Node).settle(ctx, step.PathStep)
}

// DeleteObject deletes an object as the cluster.
func (s *Server) DeleteObject(ctx context.Context, key state.Key) error {
	_, err := s.Store.Change(ctx, store.Cluster(writerName), store.Options{}, store.Change{Key: key, Delete: &store.DeleteOptions{}})
	return err
}

// IsUnavailable reports whether err means that a node did not respond.
func (s *Server) IsUnavailable(err error) bool {
	return backend.HasCode(err, connect.CodeUnavailable) || connect.CodeOf(err) == connect.CodeCanceled
}

package volumes

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/backup/backupsource"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// archiveChunk limits the data in one message, in bytes.
const archiveChunk = 256 << 10

// SaveVolume streams the archive of a claim or of its consistency group.
func (b *backupHandler) SaveVolume(ctx context.Context, req *skeinv1.SaveVolumeRequest, stream skeinv1connect.VolumeBackupServiceSaveVolumeServerStream) error {
	ctx, meter := backupsource.WithMeter(ctx)
	saved, err := b.WriteArchive(ctx, req, chunkWriter(stream.Send, meter))
	if err != nil {
		return err
	}
	if saved.GetUnfrozen() {
		saved.Notices = append(saved.Notices, backupsource.UnfrozenWarning)
	}
	return stream.Send(&skeinv1.SaveVolumeResponse{Saved: saved})
}

// WriteArchive writes the archive of a claim, or of its consistency group, to w. It does not write
// to w after it has returned. The caller must have authorized the request.
func (s *Server) WriteArchive(ctx context.Context, req *skeinv1.SaveVolumeRequest, w io.Writer) (_ *skeinv1.SavedVolume, err error) {
	ctx, end, err := s.BeginDataWork(ctx, s.workOn("a backup", req.GetNamespace(), req.GetClaim()))
	if err != nil {
		return nil, err
	}
	defer func() { err = end(err) }()

	src, volume, err := s.sourceVolume(backend.NamespaceOrDefault(req.GetNamespace()), req.GetClaim())
	if err != nil {
		return nil, err
	}
	node := storage.VolumeNode(volume)
	if req.GetRemains() != "" {
		if node, err = s.selectLeftoverData(src, req.GetRemains()); err != nil {
			return nil, err
		}
	}
	if err := s.checkNodeAvailable(node, req.GetClaim()); err != nil {
		return nil, err
	}
	archive := &skeinv1.ArchiveVolumeRequest{Source: src}
	others, names, err := s.otherSources(volume)
	if err != nil {
		return nil, err
	}
	var saved *skeinv1.SavedVolume
	if req.GetRemains() != "" { // leftover data is saved one claim at a time
		saved, err = s.archiveOn(ctx, node, archive, w)
	} else {
		if req.GetGroup() {
			archive.Others = others
		}
		saved, err = s.archiveLive(ctx, volume, archive, w)
	}
	if err != nil {
		return nil, err
	}
	saved.Group = append([]string{req.GetClaim()}, names...)
	if len(saved.GetOthers()) < len(others) {
		notice := fmt.Sprintf("only %s was saved, but its Pods also use %s; backups from different points in time may be inconsistent", req.GetClaim(), strings.Join(names, ", "))
		saved.Notices = append(saved.Notices, notice)
	}
	return saved, nil
}

// otherSources returns the other members of a volume's consistency group that have data, and their
// claim names.
func (s *Server) otherSources(volume *corev1.PersistentVolume) (sources []*skeinv1.BackupSource, names []string, err error) {
	namespace := volume.Spec.ClaimRef.Namespace
	pods, err := s.Pods(namespace, object.NodeIndex(storage.VolumeNode(volume)), nil)
	if err != nil {
		return nil, nil, err
	}
	group, err := s.groupClaims(volume, pods)
	if err != nil {
		return nil, nil, err
	}
	for _, name := range group {
		h, err := s.claimAndVolume(namespace, name)
		if err != nil {
			return nil, nil, err
		}
		v := h.volume
		if v == nil || v.Name == volume.Name || !storage.IsManaged(v) || storage.VolumeNode(v) != storage.VolumeNode(volume) {
			continue
		}
		if storage.OwnershipOf(v).New && !slices.ContainsFunc(pods, func(p *corev1.Pod) bool { return core.StartedWith(p, name) }) {
			continue // no container has mounted it, so it may have no directory
		}
		src, err := s.backupSource(h.claim, v)
		if err != nil {
			return nil, nil, err
		}
		sources = append(sources, src)
		names = append(names, name)
	}
	return sources, names, nil
}

// groupClaims returns the sorted claim names of a volume's consistency group. It also includes any
// claim that one of pods uses together with a claim in the group. This is needed because the
// recorded group lags behind new Pods, and is not recorded at all while the cluster has older
// nodes.
func (s *Server) groupClaims(volume *corev1.PersistentVolume, pods []*corev1.Pod) (names []string, err error) {
	recorded, err := object.VolumeGroup(s.Cfg.Consensus.Store(), volume)
	if err != nil {
		return nil, err
	}
	for _, member := range recorded {
		if ref := member.Spec.ClaimRef; ref != nil && ref.Namespace == volume.Spec.ClaimRef.Namespace {
			names = append(names, ref.Name)
		}
	}
	for i := 0; i < len(names); i++ {
		for _, pod := range pods {
			if claims := podspec.Claims(&pod.Spec); slices.Contains(claims, names[i]) {
				names = append(names, slices.DeleteFunc(claims, func(name string) bool { return slices.Contains(names, name) })...)
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names), nil
}

// archiveLive is archiveOn for a volume in use. It fails when the volume's disk is reported stuck.
func (s *Server) archiveLive(ctx context.Context, volume *corev1.PersistentVolume, req *skeinv1.ArchiveVolumeRequest, w io.Writer) (*skeinv1.SavedVolume, error) {
	result := make(chan *skeinv1.SavedVolume, 1)
	err := s.whileDiskHealthy(ctx, volume, backupTolerates, func(ctx context.Context, g *gate) error {
		var saved *skeinv1.SavedVolume
		sources := append([]*skeinv1.BackupSource{req.GetSource()}, req.GetOthers()...)
		notices, err := s.backUpWithRoom(ctx, storage.VolumeNode(volume), sources, func(node string) (wrote bool, err error) {
			saved, err = s.archiveOn(ctx, node, req, writerFunc(func(b []byte) (n int, err error) {
				wrote = true
				err = g.pass(func() (err error) {
					n, err = w.Write(b)
					return err
				})
				return n, err
			}))
			return wrote, err
		})
		if err == nil {
			saved.Notices = append(saved.Notices, notices...)
		}
		result <- saved
		return err
	})
	if err != nil {
		return nil, err
	}
	return <-result, nil
}

// archiveOn makes a node write an archive to w.
func (s *Server) archiveOn(ctx context.Context, node string, req *skeinv1.ArchiveVolumeRequest, w io.Writer) (*skeinv1.SavedVolume, error) {
	if node == s.Cfg.Name {
		saved, err := s.Cfg.Backups.Archive(ctx, req.GetSource(), w, req.GetOthers()...)
		return saved, backupError(err)
	}
	remote, err := s.nodeBackups(node).ArchiveVolume(ctx, req)
	if err != nil {
		return nil, s.Unreachable(node, err)
	}
	defer func() { _ = remote.Close() }() // the result is already decided
	for {
		msg, err := remote.Receive()
		if errors.Is(err, io.EOF) {
			err = io.ErrUnexpectedEOF
		}
		if err != nil {
			return nil, s.Unreachable(node, err)
		}
		backupsource.MeterOf(ctx).Set(msg.GetBytesRead(), msg.GetBytesTotal())
		if _, err := w.Write(msg.GetChunk()); err != nil {
			return nil, err
		}
		if saved := msg.GetSaved(); saved != nil {
			return saved, nil
		}
	}
}

// ArchiveVolume streams the archive of local volumes.
func (p *BackupPeerHandler) ArchiveVolume(ctx context.Context, req *skeinv1.ArchiveVolumeRequest, stream skeinv1connect.VolumeBackupPeerServiceArchiveVolumeServerStream) error {
	if err := p.RequireVoter(ctx); err != nil {
		return err
	}
	ctx, meter := backupsource.WithMeter(ctx)
	saved, err := p.archiveOn(ctx, p.Cfg.Name, req, chunkWriter(stream.Send, meter))
	if err != nil {
		return err
	}
	return stream.Send(&skeinv1.SaveVolumeResponse{Saved: saved})
}

// chunkWriter returns a writer that sends its data as messages.
func chunkWriter(send func(*skeinv1.SaveVolumeResponse) error, meter *backupsource.Meter) io.Writer {
	return writerFunc(func(all []byte) (int, error) {
		for part := range slices.Chunk(all, archiveChunk) {
			m := &skeinv1.SaveVolumeResponse{Chunk: slices.Clone(part)}
			m.BytesRead, m.BytesTotal = meter.Counts()
			if err := send(m); err != nil {
				return 0, err
			}
		}
		return len(all), nil
	})
}

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(b []byte) (int, error) { return f(b) }

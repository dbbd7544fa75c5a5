package volumes

import (
	"context"
	"errors"
	"net/http"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/object/storage/backup"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/backup/backupsource"
	"github.com/skein-dev/skein/internal/backup/blocks"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// backupHandler implements VolumeBackupService.
type backupHandler struct {
	*Server
	skeinv1connect.UnimplementedVolumeBackupServiceHandler
}

// nodeBackups returns a client for another node's backup service.
func (s *Server) nodeBackups(node string) skeinv1connect.VolumeBackupPeerServiceClient {
	return skeinv1connect.NewVolumeBackupPeerServiceClient(connect.NewClient(
		connecthttp.NewTransport(&http.Client{Transport: s.Cfg.Peers.Transport()}, "http://"+node, connecthttp.WithReadMaxBytes(2*blocks.MaxSize))))
}

// hintedError is an error that provides a hint.
type hintedError interface {
	error
	Remedy() string
}

// backupError converts a backup error to an error for the client.
func backupError(err error) error {
	var connectErr *connect.Error
	if err == nil || errors.As(err, &connectErr) || errors.Is(err, context.Canceled) {
		return err
	}
	if errors.Is(err, backupsource.ErrNoRoom) {
		return backend.Errorf(connect.CodeResourceExhausted, backend.ExitFailed, "", "%v", err)
	}
	hint := ""
	if h := hintedError(nil); errors.As(err, &h) {
		hint = h.Remedy()
	}
	return backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, hint, "%v", err)
}

// boundClaim is a claim and its volume.
type boundClaim struct {
	claim  *corev1.PersistentVolumeClaim // nil if it does not exist
	volume *corev1.PersistentVolume      // nil if the claim has no data yet
}

func (s *Server) claimAndVolume(namespace, name string) (h boundClaim, err error) {
	store := s.Cfg.Consensus.Store()
	row, ok := store.Get(state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: namespace, Name: name})
	if !ok {
		return h, nil
	}
	if h.claim, err = object.Decode[corev1.PersistentVolumeClaim](row); err != nil || h.claim.Spec.VolumeName == "" {
		return h, err
	}
	if row, ok = store.Get(state.Key{Kind: object.KindPersistentVolume, Name: h.claim.Spec.VolumeName}); !ok {
		return h, nil
	}

	volume, err := object.Decode[corev1.PersistentVolume](row)
	if err == nil && !backend.BelongsToAnother(volume, h.claim) {
		h.volume = volume
	}
	return h, err
}

// source returns the backup source for a claim, and the node that has its data.
func (s *Server) source(namespace, name string) (*skeinv1.BackupSource, string, error) {
	src, volume, err := s.sourceVolume(namespace, name)
	if err != nil {
		return nil, "", err
	}
	return src, storage.VolumeNode(volume), nil
}

// sourceVolume returns the backup source for a claim, and its volume.
func (s *Server) sourceVolume(namespace, name string) (*skeinv1.BackupSource, *corev1.PersistentVolume, error) {
	if name == "" {
		return nil, nil, backend.BadRequest("no claim specified")
	}
	h, err := s.claimAndVolume(namespace, name)
	switch {
	case err != nil:
		return nil, nil, err
	case h.claim == nil:
		return nil, nil, backend.NoSuchObject(&skeinv1.ObjectRef{Kind: object.KindPersistentVolumeClaim, Namespace: namespace, Name: name})
	case h.volume == nil: // if the volume exists but is marked new, its node checks for data
		return nil, nil, backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, "", "persistentvolumeclaim %q has no data yet: no Pod has used it", name)
	case !storage.IsManaged(h.volume) || storage.VolumeNode(h.volume) == "":
		return nil, nil, backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, "back up the volume with the tools of the storage system that holds it", "volume %s of persistentvolumeclaim %q was created manually, and skein does not manage its data", h.volume.Name, name)
	}
	src, err := s.backupSource(h.claim, h.volume)
	return src, h.volume, err
}

// checkNodeAvailable returns an error if the node with a claim's data is lost or was removed.
func (s *Server) checkNodeAvailable(node, claim string) error {
	n, ok := s.Node(node)
	if ok && core.NodeStatus(n) != "Lost" {
		return nil
	}
	return backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, `run "skein volume describe `+claim+`" to list the replicas, or "skein volume failover `+claim+`" to fail over to the newest one`,
		"node %s, which stores persistentvolumeclaim %q, is unavailable", node, claim)
}

// target returns the backup location of a claim. The claim may have been deleted.
func (s *Server) target(namespace, name string) (*skeinv1.BackupTarget, *backup.Plan, error) {
	refuse := func(hint, format string, args ...any) error {
		return backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, hint, format, args...)
	}
	plan, err := object.BackupPlanOf(s.Cfg.Consensus.Store(), namespace, name)
	if err != nil {
		return nil, nil, refuse("", "%v", err)
	}
	if plan == nil {
		return nil, nil, refuse(scheduleHint+"; for volume backups, set "+backup.AnnotationTo+" on the claim, or on its namespace if the claim is deleted",
			"persistentvolumeclaim %q has no backup destination of its own", name)
	}
	t, err := object.BackupTarget(s.Cfg.Consensus.Store(), s.Cfg.Sealer, plan, namespace, name)
	if err != nil {
		return nil, nil, refuse("", "%v", err)
	}
	return t, plan, nil
}

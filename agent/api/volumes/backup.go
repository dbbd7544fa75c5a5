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
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// backups answers people who save data and bring it back.
type backups struct {
	*Server
	skeinv1connect.UnimplementedVolumeBackupServiceHandler
}

// nodeBackups reaches the backups of another node.
func (s *Server) nodeBackups(node string) skeinv1connect.VolumeBackupPeerServiceClient {
	return skeinv1connect.NewVolumeBackupPeerServiceClient(connect.NewClient(
		connecthttp.NewTransport(&http.Client{Transport: s.Cfg.Peers.Transport()}, "http://"+node, connecthttp.WithReadMaxBytes(1<<20))))
}

// A hinted error knows what to do about it.
type hinted interface {
	error
	Remedy() string
}

// failed tells a person what a node says of a backup.
func failed(err error) error {
	var told *connect.Error
	if err == nil || errors.As(err, &told) || errors.Is(err, context.Canceled) {
		return err
	}
	hint := ""
	if h := hinted(nil); errors.As(err, &h) {
		hint = h.Remedy()
	}
	return backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, hint, "%v", err)
}

// A held claim is one with the volume that it has.
type held struct {
	claim  *corev1.PersistentVolumeClaim // nil: there is none of that name
	volume *corev1.PersistentVolume      // nil: it has no data yet
}

func (s *Server) held(namespace, name string) (h held, err error) {
	store := s.Cfg.Consensus.Store()
	row, there := store.Get(state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: namespace, Name: name})
	if !there {
		return h, nil
	}
	if h.claim, err = object.Decode[corev1.PersistentVolumeClaim](row); err != nil || h.claim.Spec.VolumeName == "" {
		return h, err
	}
	if row, there = store.Get(state.Key{Kind: object.KindPersistentVolume, Name: h.claim.Spec.VolumeName}); there {
		h.volume, err = object.Decode[corev1.PersistentVolume](row)
	}
	return h, err
}

// source returns the volume of a claim that is to be saved, and the node that has it.
func (s *Server) source(namespace, name string) (*skeinv1.BackupSource, string, error) {
	src, volume, err := s.toSave(namespace, name)
	if err != nil {
		return nil, "", err
	}
	return src, storage.VolumeNode(volume), nil
}

// toSave returns the volume of a claim that is to be saved, also as its node is told of it.
func (s *Server) toSave(namespace, name string) (*skeinv1.BackupSource, *corev1.PersistentVolume, error) {
	if name == "" {
		return nil, nil, backend.BadRequest("no claim is named")
	}
	h, err := s.held(namespace, name)
	switch {
	case err != nil:
		return nil, nil, err
	case h.claim == nil:
		return nil, nil, backend.NoSuchObject(&skeinv1.ObjectRef{Kind: object.KindPersistentVolumeClaim, Namespace: namespace, Name: name})
	case h.volume == nil: // of one that a Pod has just begun to use, its node knows
		return nil, nil, backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, "", "persistentvolumeclaim %q has no data yet: no Pod has used it", name)
	case !storage.IsOwnVolume(h.volume) || storage.VolumeNode(h.volume) == "":
		return nil, nil, backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, "save it where it is", "volume %s of persistentvolumeclaim %q was made by hand, and its data is not skein's", h.volume.Name, name)
	}
	src, err := object.BackupSource(h.claim, h.volume)
	return src, h.volume, err
}

// there refuses to save data whose node is lost, or was removed.
func (s *Server) there(node, claim string) error {
	at, is := s.Node(node)
	if is && core.NodeStatus(at) != "Lost" {
		return nil
	}
	return backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, "\"skein volume describe "+claim+"\" tells of its copies, \"skein volume failover "+claim+"\" goes on from the newest",
		"node %s has the data of persistentvolumeclaim %q, and is not there", node, claim)
}

// target returns where the backups of a claim are, which may be gone.
func (s *Server) target(namespace, name string) (*skeinv1.BackupTarget, *backup.Plan, error) {
	refuse := func(hint, format string, args ...any) error {
		return backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, hint, format, args...)
	}
	plan, err := object.BackupPlanOf(s.Cfg.Consensus.Store(), namespace, name)
	if err != nil {
		return nil, nil, refuse("", "%v", err)
	}
	if plan == nil {
		return nil, nil, refuse("say where with \"skein annotate pvc "+name+backend.InOther(namespace)+" "+backup.AnnotationTo+"=s3://BUCKET/PREFIX\"; a claim that is gone needs it on its namespace",
			"persistentvolumeclaim %q has no place for its backups", name)
	}
	t, err := object.BackupTarget(s.Cfg.Consensus.Store(), s.Cfg.Sealer, plan, namespace, name)
	if err != nil {
		return nil, nil, refuse("", "%v", err)
	}
	return t, plan, nil
}

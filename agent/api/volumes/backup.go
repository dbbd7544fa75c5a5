package volumes

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"time"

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

// RunBackup makes a backup in the bucket of the claim.
func (b *backups) RunBackup(ctx context.Context, req *skeinv1.RunBackupRequest) (*skeinv1.RunBackupResponse, error) {
	if err := backend.Need(ctx, backend.RoleEdit); err != nil {
		return nil, err
	}
	ns := backend.NamespaceOr(req.GetNamespace())
	src, volume, err := b.toSave(ns, req.GetClaim())
	if err != nil {
		return nil, err
	}
	node := storage.VolumeNode(volume)
	if err := b.there(node, req.GetClaim()); err != nil {
		return nil, err
	}
	target, plan, err := b.target(ns, req.GetClaim())
	if err != nil {
		return nil, err
	}
	made := make(chan *skeinv1.StoreVolumeResponse, 1)
	if err := b.whileDiskAnswers(ctx, volume, backupBears, func(ctx context.Context, _ *gate) error {
		out, err := b.StoreVolume(ctx, node, &skeinv1.StoreVolumeRequest{
			Source: src, Target: target, Id: backup.ID(b.Cfg.Now()), Full: req.GetFull(), KeepMs: plan.Keep.Milliseconds(),
		})
		made <- out
		return err
	}); err != nil {
		return nil, err
	}
	out := <-made
	return &skeinv1.RunBackupResponse{Backup: out.GetBackup(), Notices: out.GetNotices()}, nil
}

// StoreVolume has a node make a backup of one of its volumes in a bucket.
func (s *Server) StoreVolume(ctx context.Context, node string, req *skeinv1.StoreVolumeRequest) (*skeinv1.StoreVolumeResponse, error) {
	if t := req.GetTarget(); t != nil {
		t.Identity = "" // to encrypt for recipients takes no secret key, and the node needs to read no older backup
	}
	if node == s.Cfg.Name {
		out, err := s.Cfg.Backups.Store(ctx, req)
		return out, failed(err)
	}
	out, err := s.nodeBackups(node).StoreVolume(ctx, req)
	if err != nil {
		return nil, s.Unreachable(node, err)
	}
	return out, nil
}

// ListBackups lists what is in the bucket of a claim.
func (b *backups) ListBackups(ctx context.Context, req *skeinv1.ListBackupsRequest) (*skeinv1.ListBackupsResponse, error) {
	if err := backend.Need(ctx, backend.RoleView); err != nil {
		return nil, err
	}
	target, plan, err := b.target(backend.NamespaceOr(req.GetNamespace()), req.GetClaim())
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, listPatience)
	defer cancel()
	list, err := b.Cfg.Backups.List(ctx, target)
	if err != nil {
		return nil, failed(err)
	}
	return &skeinv1.ListBackupsResponse{Backups: list, Target: "s3://" + cmp.Or(plan.Bucket+"/"+plan.Prefix, plan.Bucket)}, nil
}

// listPatience is how long a store may take to list the backups of one claim.
const listPatience = 30 * time.Second

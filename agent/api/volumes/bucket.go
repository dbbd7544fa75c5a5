package volumes

import (
	"context"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/object/storage/backup"
	"github.com/skein-dev/skein/internal/backup/backupsource"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// RunBackup backs up a claim, and the other claims in its consistency group, to their buckets.
func (b *backupHandler) RunBackup(ctx context.Context, req *skeinv1.RunBackupRequest) (_ *skeinv1.RunBackupResponse, err error) {
	ctx, end, err := b.BeginDataWork(ctx, b.workOn("a backup", req.GetNamespace(), req.GetClaim()))
	if err != nil {
		return nil, err
	}
	defer func() { err = end(err) }()

	ns := backend.NamespaceOrDefault(req.GetNamespace())
	store := b.Cfg.Consensus.Store()
	_, volume, err := b.sourceVolume(ns, req.GetClaim())
	if err != nil {
		return nil, err
	}
	node := storage.VolumeNode(volume)
	if err := b.checkNodeAvailable(node, req.GetClaim()); err != nil {
		return nil, err
	}
	if _, _, err := b.target(ns, req.GetClaim()); err != nil { // called only for its errors, which include hints
		return nil, err
	}
	member, err := object.BackupMemberOf(store, ns, req.GetClaim())
	if err != nil {
		return nil, err
	}
	if member == nil {
		return nil, backend.NoSuchObject(&skeinv1.ObjectRef{Kind: object.KindPersistentVolumeClaim, Namespace: ns, Name: req.GetClaim()})
	}
	group, err := object.BackupGroupOf(store, member)
	if err != nil {
		return nil, err
	}
	request, err := group.Request(store, b.Cfg.Sealer, b.Cfg.Now())
	if err != nil {
		return nil, backupError(err)
	}
	request.OnDemand = true
	request.Full = request.GetFull() || req.GetFull()
	stored := make(chan *skeinv1.StoreVolumeResponse, 1)
	if err := b.whileDiskHealthy(ctx, volume, backupTolerates, func(ctx context.Context, _ *gate) error {
		out, err := b.StoreVolume(ctx, node, request)
		stored <- out
		return err
	}); err != nil {
		if ctx.Err() == nil {
			b.emit(member.Claim, backup.Warning("BackupFailed", b.ErrorText(ctx, err)))
		}
		return nil, err
	}
	responses := group.Responses(<-stored)
	out := &skeinv1.RunBackupResponse{Backup: responses[0].GetBackup(), Others: map[string]*skeinv1.StoredBackup{}}
	for i, r := range responses {
		prefix := ""
		claim := group.Members[i].Claim.Name
		if i > 0 {
			prefix = claim + ": "
			out.Others[claim] = r.GetBackup()
		}
		if r.GetDamage() != "" {
			out.Notices = append(out.Notices, prefix+r.GetDamage()+"; all data was stored again")
		}
		for _, notice := range r.GetNotices() {
			out.Notices = append(out.Notices, prefix+notice)
		}
	}
	if err := b.record(ctx, group.Members, func(i int, s *backup.Status) []backup.Event { return s.Stored(responses[i]) }); err != nil {
		out.Notices = append(out.Notices, "could not update the claim's status: "+b.ErrorText(ctx, err))
	}
	return out, nil
}

// record updates the backup status of claims and emits the resulting events.
func (s *Server) record(ctx context.Context, members []*object.BackupMember, change object.BackupChange) error {
	events, err := s.Store.Volumes().RecordBackup(ctx, members, change)
	if err != nil {
		return err
	}
	for i, m := range members {
		s.emit(m.Claim, events[i]...)
	}
	return nil
}

func (s *Server) emit(claim *corev1.PersistentVolumeClaim, events ...backup.Event) {
	ref := corev1.ObjectReference{Kind: object.KindPersistentVolumeClaim, APIVersion: "v1", Namespace: claim.Namespace, Name: claim.Name, UID: claim.UID}
	for _, e := range events {
		s.Cfg.Duties.RecordEvent(&corev1.Event{InvolvedObject: ref, Type: e.Type, Reason: e.Reason, Message: e.Message})
	}
}

// StoreVolume makes a node back up its volumes to their buckets. The response has one entry in
// Others for each entry in the request's Others.
func (s *Server) StoreVolume(ctx context.Context, node string, req *skeinv1.StoreVolumeRequest) (_ *skeinv1.StoreVolumeResponse, err error) {
	namespace, claim, _ := strings.Cut(req.GetSource().GetClaim(), "/")
	ctx, end, err := s.BeginDataWork(ctx, s.workOn("a backup", namespace, claim))
	if err != nil {
		return nil, err
	}
	defer func() { err = end(err) }()

	var sources []*skeinv1.BackupSource
	for _, part := range append([]*skeinv1.StoreVolumeRequest{req}, req.GetOthers()...) {
		if err := object.SetBackupCluster(part.GetSource(), s.Cfg.Cluster.ID); err != nil {
			return nil, err
		}
		sources = append(sources, part.GetSource())
		if t := part.GetTarget(); t != nil {
			t.Identity = "" // encrypting for recipients needs no secret key
		}
	}
	if s.Cfg.Format == nil || s.Cfg.Format() >= backupsource.PacksFormat {
		return s.storeOn(ctx, node, req) // the node needs no room for a copy
	}

	var out *skeinv1.StoreVolumeResponse
	notices, err := s.backUpWithRoom(ctx, node, sources, func(node string) (_ bool, err error) {
		out, err = s.storeOn(ctx, node, req)
		return false, err // a failed backup is never committed
	})
	if err != nil {
		return nil, err
	}
	out.Notices = append(out.Notices, notices...)
	return out, nil
}

func (s *Server) storeOn(ctx context.Context, node string, req *skeinv1.StoreVolumeRequest) (*skeinv1.StoreVolumeResponse, error) {
	if node == s.Cfg.Name {
		out, err := s.Cfg.Backups.Store(ctx, req)
		return out, backupError(err)
	}
	out, err := s.nodeBackups(node).StoreVolume(ctx, req)
	if err != nil {
		return nil, s.Unreachable(node, err)
	}
	return out, nil
}

// listTimeout limits how long it may take to list a claim's backups, including those of the other
// claims in its group.
const listTimeout = 2 * time.Minute

// listChecked lists the backups of a claim, newest first. A group backup is marked with a problem
// unless every other claim in the group has a good backup with the same ID.
func (s *Server) listChecked(ctx context.Context, namespace, claim string, plan *backup.Plan) ([]*skeinv1.StoredBackup, error) {
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	list, err := s.listIn(ctx, namespace, claim, plan)
	if err != nil {
		return nil, err
	}
	others := map[string]map[string]*skeinv1.StoredBackup{} // by claim and ID; nil for a claim that cannot be listed
	for _, b := range list {
		for _, name := range b.GetGroup() {
			byID, listed := others[name]
			if !listed {
				byID = s.listOther(ctx, namespace, name, plan)
				others[name] = byID
			}
			switch other := byID[b.GetId()]; {
			case b.GetProblem() != "":
			case byID == nil:
				b.Unchecked = true
			case other == nil:
				b.Problem = "backup " + b.GetId() + " is missing for claim " + name + ", which is in the same group"
			case other.GetProblem() != "":
				b.Problem = "claim " + name + " in the same group: " + other.GetProblem()
			default:
				b.Unchecked = b.GetUnchecked() || other.GetUnchecked()
			}
		}
	}
	return list, nil
}

// listOther returns the backups of another claim in a group, keyed by ID, or nil if they cannot be
// listed. If that claim has no backup plan, listOther uses the bucket of the fallback plan.
func (s *Server) listOther(ctx context.Context, namespace, claim string, fallback *backup.Plan) map[string]*skeinv1.StoredBackup {
	if len(validation.IsDNS1123Subdomain(claim)) > 0 { // untrusted: the name comes from the bucket
		return nil
	}
	plan, err := object.BackupPlanOf(s.Cfg.Consensus.Store(), namespace, claim)
	if err != nil || plan == nil {
		plan = fallback
	}
	list, err := s.listIn(ctx, namespace, claim, plan)
	if err != nil {
		return nil
	}
	byID := map[string]*skeinv1.StoredBackup{}
	for _, b := range list {
		byID[b.GetId()] = b
	}
	return byID
}

func (s *Server) listIn(ctx context.Context, namespace, claim string, plan *backup.Plan) ([]*skeinv1.StoredBackup, error) {
	target, err := object.BackupTarget(s.Cfg.Consensus.Store(), s.Cfg.Sealer, plan, namespace, claim)
	if err != nil {
		return nil, backupError(err)
	}
	list, err := s.Cfg.Backups.List(ctx, target)
	return list, backupError(err)
}

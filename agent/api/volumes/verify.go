package volumes

import (
	"cmp"
	"context"
	"io"
	"slices"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/object/storage/backup"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// VerifyBackup verifies a backup in a claim's bucket and records the result. If the request names
// no claim, it instead verifies the archives in the stream on this node.
func (b *backupHandler) VerifyBackup(ctx context.Context, stream skeinv1connect.VolumeBackupServiceVerifyBackupServerStream) (*skeinv1.VerifyBackupResponse, error) {
	first, err := stream.Receive()
	if err != nil {
		return nil, missingFirst(err)
	}
	start := first.GetStart()
	if start.GetClaim() == "" {
		return b.verifyArchives(ctx, int(start.GetArchives()), stream.Receive)
	}
	out, err := b.VerifyClaim(ctx, start)
	if err != nil || out.GetBackup() == nil {
		return out, err
	}
	member, err := object.BackupMemberOf(b.Cfg.Consensus.Store(), backend.NamespaceOrDefault(start.GetNamespace()), start.GetClaim())
	if member != nil {
		err = b.record(ctx, []*object.BackupMember{member}, func(_ int, s *backup.Status) []backup.Event { return s.Checked(out, b.Cfg.Now()) })
	}
	if err != nil {
		out.Notices = append(out.Notices, "could not update the claim's status: "+b.ErrorText(ctx, err))
	}
	return out, nil
}

func (s *Server) verifyArchives(ctx context.Context, count int, receive func() (*skeinv1.VerifyBackupRequest, error)) (*skeinv1.VerifyBackupResponse, error) {
	if count < 1 || count > maxArchives {
		return nil, backend.BadRequest("the first message must specify a claim, or one or two archives")
	}
	in := &archiveStream{receive: func() (*skeinv1.FillVolumeRequest, error) {
		msg, err := receive()
		return &skeinv1.FillVolumeRequest{Chunk: msg.GetChunk(), Next: msg.GetNext()}, err
	}}
	archives := make([]io.Reader, count)
	for i := range archives {
		archives[i] = &archiveReader{in: in, number: i}
	}
	out, err := s.Cfg.Backups.VerifyArchives(ctx, archives)
	if err != nil {
		return nil, backupError(err)
	}
	out.Node = s.Cfg.Name
	return out, nil
}

// VerifyClaim verifies the named backup of a claim, or the newest backup if none is named. The
// claim may have been deleted. The response has no backup if the claim has never had one. The
// caller records the result.
func (s *Server) VerifyClaim(ctx context.Context, start *skeinv1.VerifyBackupStart) (*skeinv1.VerifyBackupResponse, error) {
	ns := backend.NamespaceOrDefault(start.GetNamespace())
	claim := start.GetClaim()
	if err := checkVolumeBackupID(ns, claim, start.GetFrom()); err != nil {
		return nil, err
	}
	if plan, err := object.BackupPlanOf(s.Cfg.Consensus.Store(), ns, claim); err == nil && plan == nil {
		return nil, backend.Errorf(connect.CodeNotFound, backend.ExitFailed,
			`to verify a cluster backup, run "skein backup verify s3://BUCKET/PREFIX"; for the volume backups of a deleted claim, set `+backup.AnnotationTo+" on its namespace",
			"persistentvolumeclaim %q has no bucket for backups", claim)
	}
	target, plan, err := s.target(ns, claim)
	if err != nil {
		return nil, err
	}
	if start.GetIdentity() != "" || start.GetPassphrase() != "" {
		target.Identity = start.GetIdentity()
		target.Passphrase = start.GetPassphrase()
	}
	member, err := object.BackupMemberOf(s.Cfg.Consensus.Store(), ns, claim)
	if err != nil {
		return nil, err
	}
	list, err := s.listIn(ctx, ns, claim, plan)
	if err != nil {
		return nil, err
	}
	id := start.GetFrom()
	if id == "" && len(list) > 0 {
		id = list[0].GetId()
	}
	if start.GetFrom() == "" && member != nil { // the newest backup may have disappeared
		id = max(id, member.Status.ID)
	}
	at := slices.IndexFunc(list, func(b *skeinv1.StoredBackup) bool { return b.GetId() == id })
	switch {
	case id == "":
		return &skeinv1.VerifyBackupResponse{}, nil
	case at < 0 && start.GetFrom() != "":
		return nil, backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, "run \"skein volume backups "+claim+backend.NamespaceFlag(ns)+"\" to list the claim's backups",
			"persistentvolumeclaim %q has no backup %q", claim, id)
	case at < 0:
		return &skeinv1.VerifyBackupResponse{Backup: &skeinv1.StoredBackup{Id: id}, Problem: "backup " + id + " is missing from s3://" + plan.Bucket + "/" + plan.Prefix}, nil
	}
	out, err := s.verifyOn(ctx, s.verifier(member), &skeinv1.VerifyStoredRequest{Target: target, Id: id})
	if err != nil {
		return nil, err
	}
	// A group backup is unusable if another claim in the group has no backup with the same ID. Only
	// that is checked here: corruption in the other claim's archives is detected, or ruled out,
	// when that claim is verified.
	for _, other := range out.GetBackup().GetGroup() {
		if byID := s.listOther(ctx, ns, other, plan); byID != nil && byID[id] == nil {
			out.Problem = cmp.Or(out.GetProblem(), "backup "+id+" is missing for claim "+other+", which is in the same group")
		}
	}
	return out, nil
}

// verifier returns the node that a restore would use: the volume's node if it is ready, and
// otherwise this node.
func (s *Server) verifier(m *object.BackupMember) string {
	if m != nil {
		if node, ok := s.Node(storage.VolumeNode(m.Volume)); ok && core.NodeStatus(node) == "Ready" && core.StuckDisk(node) == "" {
			return node.Name
		}
	}
	return s.Cfg.Name
}

func (s *Server) verifyOn(ctx context.Context, node string, req *skeinv1.VerifyStoredRequest) (*skeinv1.VerifyBackupResponse, error) {
	if node != s.Cfg.Name {
		out, err := s.nodeBackups(node).VerifyStored(ctx, req)
		if err != nil {
			return nil, s.Unreachable(node, err)
		}
		return out, nil
	}
	out, err := s.Cfg.Backups.Verify(ctx, req)
	if err != nil {
		return nil, backupError(err)
	}
	out.Node = s.Cfg.Name
	return out, nil
}

// VerifyStored verifies a backup on this node.
func (p *BackupPeerHandler) VerifyStored(ctx context.Context, req *skeinv1.VerifyStoredRequest) (*skeinv1.VerifyBackupResponse, error) {
	if err := p.RequireVoter(ctx); err != nil {
		return nil, err
	}
	return p.verifyOn(ctx, p.Cfg.Name, req)
}

package volumes

import (
	"context"
	"fmt"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage/backup"
	"github.com/skein-dev/skein/internal/backup/clusterbackup"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A ClusterBackupLister finds the cluster backups that contain a claim.
type ClusterBackupLister interface {
	// ListForClaim returns nil if no cluster backup is scheduled or known for the claim.
	ListForClaim(ctx context.Context, namespace, claim string) (*skeinv1.ClaimClusterBackups, error)
}

// ListBackups lists the volume backups of a claim, and on request its cluster backups.
func (b *backupHandler) ListBackups(ctx context.Context, req *skeinv1.ListBackupsRequest) (*skeinv1.ListBackupsResponse, error) {
	ns := backend.NamespaceOrDefault(req.GetNamespace())
	out := &skeinv1.ListBackupsResponse{}
	if req.GetClusterBackups() && b.ClaimLister != nil {
		var err error
		if out.ClusterBackups, err = b.ClaimLister.ListForClaim(ctx, ns, req.GetClaim()); err != nil {
			return nil, err
		}
	}

	plan, err := object.BackupPlanOf(b.Cfg.Consensus.Store(), ns, req.GetClaim())
	switch hasBucket := plan != nil || err != nil; {
	case !hasBucket && out.GetClusterBackups() != nil:
		return out, nil
	case !hasBucket && req.GetClusterBackups():
		return nil, backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed,
			scheduleHint+"; for the volume backups of a deleted claim, set "+backup.AnnotationTo+" on its namespace",
			"persistentvolumeclaim %q has no backup destination, and no backup schedule covers its namespace", req.GetClaim())
	}

	if _, plan, err = b.target(ns, req.GetClaim()); err != nil {
		return nil, err
	}
	if out.Backups, err = b.listChecked(ctx, ns, req.GetClaim(), plan); err != nil {
		return nil, err
	}
	out.Target = "s3://" + plan.Bucket + "/" + plan.Prefix
	return out, nil
}

// scheduleHint recommends the way to back up a claim.
const scheduleHint = `an administrator can back up all claims with "skein backup create /mnt/DISK/skein --passphrase-file FILE --schedule @daily"`

// checkVolumeBackupID rejects the ID of a cluster backup, which ListBackups also returns.
func checkVolumeBackupID(namespace, claim, id string) error {
	if !clusterbackup.IsID(id) {
		return nil
	}

	hint := fmt.Sprintf(`"skein backup restore" and "skein backup verify" read it from its destination; `+
		`"skein volume backups %s%s" prints the commands that restore it`, claim, backend.NamespaceFlag(namespace))
	return backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, hint, "%s is a cluster backup, not a volume backup", id)
}

package volumes_test

import (
	"context"
	"strings"
	"testing"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// storingNode reports a backup for every request.
type storingNode struct{ backend.Backups }

func (storingNode) Store(_ context.Context, req *skeinv1.StoreVolumeRequest) (*skeinv1.StoreVolumeResponse, error) {
	return &skeinv1.StoreVolumeResponse{Backup: &skeinv1.StoredBackup{Id: req.GetId()}}, nil
}

func TestNodeReceivesNoIdentityForABackup(t *testing.T) {
	w := apitest.New(t)
	w.Server.Cfg.Backups = storingNode{}
	other := &skeinv1.StoreVolumeRequest{Source: &skeinv1.BackupSource{Volume: "v2"}, Target: &skeinv1.BackupTarget{Identity: "AGE-SECRET-KEY-1X"}}
	_, err := w.Server.StoreVolume(t.Context(), w.Server.Cfg.Name, &skeinv1.StoreVolumeRequest{
		Id: "id", Source: &skeinv1.BackupSource{Volume: "v1"}, Others: []*skeinv1.StoreVolumeRequest{other},
	})
	if err != nil {
		t.Fatal(err)
	}
	if other.GetTarget().GetIdentity() != "" {
		t.Error("the node received the identity of the other claim")
	}
}

// groupBucket has three backups of the claim "data". Of the matching backups of the claim "wal",
// one is good, one is corrupt and one is missing.
type groupBucket struct{ backend.Backups }

func (groupBucket) List(_ context.Context, target *skeinv1.BackupTarget) ([]*skeinv1.StoredBackup, error) {
	if strings.HasSuffix(target.GetPrefix(), "/wal/") {
		return []*skeinv1.StoredBackup{{Id: "2", Problem: "it is truncated"}, {Id: "1"}}, nil
	}
	wal := []string{"wal"}
	return []*skeinv1.StoredBackup{{Id: "3", Group: wal}, {Id: "2", Group: wal}, {Id: "1", Group: wal}}, nil
}

func TestListBackupsChecksWholeGroup(t *testing.T) {
	w := apitest.New(t)
	w.Server.Cfg.Backups = groupBucket{}
	w.MustApply(`{apiVersion: v1, kind: Secret, metadata: {name: volume-backup}, stringData: {AWS_ACCESS_KEY_ID: a, AWS_SECRET_ACCESS_KEY: b}}
---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data, annotations: {skein.dev/backup-to: "s3://bucket"}},
  spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}`)
	token, err := w.Root.CreateToken(t.Context(), &skeinv1.CreateTokenRequest{Role: backend.RoleView.String()})
	if err != nil {
		t.Fatal(err)
	}
	client := skeinv1connect.NewVolumeBackupServiceClient(w.Dial(w.Server.ClientHandler(), token.GetToken()))
	out, err := client.ListBackups(t.Context(), &skeinv1.ListBackupsRequest{Claim: "data"})
	if err != nil {
		t.Fatal(err)
	}
	for i, want := range []string{"backup 3 is missing for claim wal, which is in the same group", "claim wal in the same group: it is truncated", ""} {
		if got := out.GetBackups()[i]; got.GetProblem() != want || got.GetUnchecked() {
			t.Errorf("listed %v, want the problem %q", got, want)
		}
	}
}

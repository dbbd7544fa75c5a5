package clusterbackups_test

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/agent/object"
	volumebackup "github.com/skein-dev/skein/agent/object/storage/backup"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestDeletedBackupIsForgotten(t *testing.T) {
	const last, other = "2026-12-20T030000Z-000002", "2026-12-20T020000Z-000001"
	w := startShop(t)
	record := &skeinv1.RecordClusterBackupRequest{BackupId: last, Groups: w.mustExport("").groups, Destination: "/backups", PassphraseFile: "/key"}
	if _, err := w.client.RecordClusterBackup(t.Context(), record); err != nil {
		t.Fatal(err)
	}

	forget := func(id string) (*skeinv1.ForgetClusterBackupResponse, volumebackup.Status) {
		resp, err := w.client.ForgetClusterBackup(t.Context(), &skeinv1.ForgetClusterBackupRequest{BackupId: id})
		if err != nil {
			t.Fatal(err)
		}
		m, err := object.BackupMemberOf(w.Consensus.Store(), "shop", "data")
		if err != nil {
			t.Fatal(err)
		}
		return resp, m.Status
	}

	if resp, status := forget(other); len(resp.GetClaims()) > 0 || status.ClusterID != last {
		t.Errorf("after the deletion of another backup: got %v and the status %+v", resp, status)
	}

	resp, status := forget(last)
	if diff := cmp.Diff([]string{"shop/data", "shop/wal"}, resp.GetClaims()); diff != "" || resp.GetPassphraseFile() != "/key" {
		t.Errorf("got %v; claims (-want +got):\n%s", resp, diff)
	}
	if diff := cmp.Diff(volumebackup.Status{}, status); diff != "" {
		t.Errorf("status (-want +got):\n%s", diff)
	}
}

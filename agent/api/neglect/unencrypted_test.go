package neglect_test

import (
	"testing"

	"github.com/skein-dev/skein/agent/api/neglect"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage/backup"
)

func TestVolumeBackupsWithoutKey(t *testing.T) {
	const secret = `{apiVersion: v1, kind: Secret, metadata: {name: volume-backup}, stringData: {AWS_ACCESS_KEY_ID: a, AWS_SECRET_ACCESS_KEY: b`
	w := newWorld(t)
	putData(w)
	w.MustApply(`{apiVersion: v1, kind: Namespace, metadata: {name: default, annotations: {skein.dev/backup-to: "s3://bucket"}}}`)
	w.MustApply(secret + "}}")
	wantNote(t, w, neglect.Encryption, "")

	member, err := object.BackupMemberOf(w.Consensus.Store(), "default", "orders")
	if err != nil {
		t.Fatal(err)
	}
	_, err = w.Backend.Store.Volumes().RecordBackup(t.Context(), []*object.BackupMember{member}, func(_ int, s *backup.Status) []backup.Event {
		s.ID = "2027-01-04T121103Z"
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	wantNote(t, w, neglect.Encryption, "default has volume backups whose key is stored unencrypted beside them (orders)")

	w.MustApply(secret + ", AGE_PASSPHRASE: correct horse}}")
	wantNote(t, w, neglect.Encryption, "")
}

//go:build lab

package labtest

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/skein-dev/skein/internal/backup/s3bucket/s3test"
)

// backUpVolumes changes the files, backs them up to the claims' bucket, and returns the ID and the output.
func (b *backupLab) backUpVolumes() (id, out string) {
	b.Helper()
	b.change()
	out = b.skein("volume", "backup", "data")
	match := volumeBackupID.FindStringSubmatch(out)
	if match == nil {
		b.Fatalf("got %q, want an ID", out)
	}

	b.saved[match[1]] = b.describeFiles("default")
	return match[1], out
}

func (b *backupLab) restoreVolumes(id string) {
	b.Helper()
	b.show("backup", "verify", "data", "--from", id)
	b.shell("default", "touch /data/newer /logs/newer")
	b.show("volume", "restore", "data", "--from", id, "--replace")
	b.readyPod("files")
	b.checkFiles("default", id)
}

// The bucket gets a chain of the release, an archive during an upgrade that is then rolled back, and
// packs once the next upgrade is final.
func TestUpgradeFromReleaseKeepsVolumeBackups(t *testing.T) {
	server := s3test.Start(t)
	server.CreateBucket(t, "bucket")
	current := bin
	bin = releasedBin(t, previousRelease)
	t.Cleanup(func() { bin = current })
	oldProgram, newProgram := filepath.Join(bin, "skeind"), filepath.Join(current, "skeind")

	b := startBackupLab(t, "")
	b.skein("create", "secret", "generic", "volume-backup", "--from-literal", "AWS_ENDPOINT_URL="+b.serveToNodes(newPackGate(t, server.URL)),
		"--from-literal", "AWS_ACCESS_KEY_ID="+s3test.AccessKey, "--from-literal", "AWS_SECRET_ACCESS_KEY="+s3test.SecretKey)
	b.skein("annotate", "namespace", "default", "skein.dev/backup-to=s3://bucket/volumes")

	full, _ := b.backUpVolumes()
	changes, out := b.backUpVolumes()
	contains(b.lab, "the release's second backup", out, "changes since "+full)

	owner := b.readyPod("files").Spec.NodeName
	b.reload(owner, newProgram, b.programVersion(newProgram))
	archive, _ := b.backUpVolumes()
	b.show("backup", "verify", "data")

	b.reload(owner, oldProgram, b.programVersion(oldProgram))
	b.restoreVolumes(archive)
	b.backUpVolumes()

	bin = current
	for _, node := range threeNodes {
		b.reload(node, newProgram, b.programVersion(newProgram))
	}
	var packed string
	b.await(mirrorTimeout, "a backup that continues the previous one", func() string {
		packed, out = b.backUpVolumes()
		if !strings.Contains(out, "changes since") {
			return out
		}
		return ""
	})
	b.show("volume", "backups", "data")
	contains(b.lab, "the status", b.try("status").out, "key is stored unencrypted beside them (data, logs)")

	for _, id := range []string{changes, packed, full, archive} {
		b.restoreVolumes(id)
	}
}

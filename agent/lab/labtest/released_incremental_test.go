//go:build lab

package labtest

import (
	"fmt"
	"path/filepath"
	"testing"
)

// Each release starts a chain of incremental backups, which its cluster extends after an upgrade.
// A new cluster then restores each backup.
func TestIncrementalBackupsOfReleasesAreRestored(t *testing.T) {
	for _, release := range releasesSince(release040) {
		t.Run(release+"/directory", func(t *testing.T) { restoreChainOf(t, release, false) })
		t.Run(release+"/mirrored", func(t *testing.T) { restoreChainOf(t, release, true) })
	}
}

func restoreChainOf(t *testing.T, release string, mirrored bool) {
	class := ""
	if mirrored {
		class = "storageClassName: mirrored,"
	}
	destination := filepath.Join(t.TempDir(), "backups")
	key := newBackupKey(t)

	var (
		b        *backupLab
		released []string // the IDs of the release's backups
		last     string   // the ID of the backup after the upgrade
	)
	passed := t.Run("backup", func(t *testing.T) { // the subtest's cleanup deletes the lab
		current := bin
		bin = releasedBin(t, release)
		t.Cleanup(func() { bin = current })

		b = startBackupLab(t, class)
		b.destination = destination
		b.key = key
		for range 2 {
			b.change()
			released = append(released, b.backUp())
		}

		bin = current
		b.upgrade(release, threeNodes...)
		b.awaitCluster()
		b.await(mirrorTimeout, "the container to run after a reboot", func() string {
			return b.try("exec", "deploy/files", "--", "busybox", "true").err
		})
		b.change()
		last = b.backUp()
		if added := b.backups(destination)[0].Added; added > 512<<10 {
			t.Errorf("the backup after the upgrade added %d bytes, want it to reuse the release's packs", added)
		}
	})
	if !passed {
		return
	}

	// The new cluster also gets its objects and its image from the backup.
	b.lab = startLab(t, 3, "--node-prefix", "new")
	b.skein(b.restoreArgs(released[0])...)
	b.checkFiles("default", released[0])
	b.restore(released[1])

	// The last backup needs packs that the release wrote, so they must outlive its backups.
	for _, id := range released {
		b.skein("backup", "rm", filepath.Join(destination, id))
	}
	b.restore(last)

	if mirrored {
		volume := b.mirrored("data")
		b.await(mirrorTimeout, "the restored volume to have a mirror", func() string {
			if r := volume.record("new1", "new2", "new3"); len(r.InSync()) != 2 {
				return fmt.Sprintf("%+v", r)
			}
			return ""
		})
	}
}

package agenttest

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/volume/mirror"
)

// ReadSnapshots implements backup.SnapshotReader.
func (a fileArchives) ReadSnapshots(_ context.Context, refs []mirror.SnapshotRef, use func([]mirror.View) error) error {
	set := a.machine.cluster.mirrors
	return a.inTempDir(func(root string) error {
		var views []mirror.View
		for _, ref := range refs {
			set.mu.Lock()
			snapshot := set.volumes[ref.Volume].copies[a.machine.Name].snapshot(ref.ID)
			set.mu.Unlock()
			if snapshot == nil {
				return errors.New("the node does not have the snapshot")
			}

			dir := filepath.Join(root, ref.Volume)
			if err := os.CopyFS(dir, snapshot.files); err != nil {
				return err
			}
			views = append(views, mirror.View{Dir: dir, At: snapshot.Time})
		}
		return use(views)
	})
}

func TestClusterBackupHasTheStateBeforeATrial(t *testing.T) {
	for name, flags := range map[string][]string{"archive": nil, "incremental": {"--incremental"}} {
		t.Run(name, func(t *testing.T) {
			inBlog(t, func(b *blog) {
				create, restore := b.backupCommands()
				b.source.Mailer = true // the trial adds it
				apply := b.tryHalfway(blogMigration)
				b.awaitOutput("the new version has started", "rollout", "status")

				b.expectText(b.run(b.owner, append(create, flags...)...), "the backup has release 1")
				if apply.exited() {
					t.Error("the backup has waited for the trial")
				}
				b.expectExit(apply, 0, "the trial passed")

				b.run(b.owner, "delete", "namespace", blogName)
				b.manage(restore...)
				b.expectVersion("1")
				b.expectPost()
				if got := b.containers(shopMailer); len(got) > 0 {
					t.Errorf("the restore has started %q", got)
				}
			})
		})
	}
}

func TestClusterBackupWhileATrialStopsTheServices(t *testing.T) {
	inBlog(t, func(b *blog) {
		create, restore := b.backupCommands()
		b.slowDownDatabase(8 * time.Second)
		apply := b.launchApply(b.ci, "2", "--trial")
		b.awaitOutput("stopping the services", "rollout", "status")

		b.expectText(b.run(b.owner, append(create, "--incremental")...), "waiting, because project blog")
		b.expectExit(apply, 0, "the trial passed")

		b.manage(restore...)
		b.expectVersion("1")
	})
}

func TestClusterSnapshotHasTheObjectsBeforeATrial(t *testing.T) {
	inBlog(t, func(b *blog) {
		file := filepath.Join(b.dir, "cluster.snap")
		apply := b.tryHalfway(blogMigration)
		b.awaitOutput("the new version has started", "rollout", "status")
		b.run(b.owner, "snapshot", "save", file)
		b.expectExit(apply, 0)

		b.manage("delete", "deploy/web")
		b.run(b.owner, "snapshot", "restore", file, "--yes")
		b.expectText(b.manage("get", "deploy/web", "-o", "jsonpath={.spec.template.spec.containers[0].image}"), "app:1")
	})
}

func TestArchiveBackupNamesATrialWithoutItsSnapshot(t *testing.T) {
	inBlog(t, func(b *blog) {
		create, _ := b.backupCommands()
		b.loseSnapshotInTrial()
		b.expectText(b.run(b.owner, create...), "project blog is closed", "keep an earlier backup")
	})
}

func TestVolumeBackupWaitsForATrial(t *testing.T) {
	inBlog(t, func(b *blog) {
		apply := b.tryHalfway(70 * time.Second) // the cluster alone refuses after a minute
		b.expectText(b.manage("volume", "backup", "db", filepath.Join(b.dir, "db.tar.zst")), "waiting, because project blog")
		b.expectExit(apply, 0)
	})
}

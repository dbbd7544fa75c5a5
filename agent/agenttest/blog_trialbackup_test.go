package agenttest

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	releaseobject "github.com/skein-dev/skein/agent/object/release"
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

func TestClusterBackupOmitsATrialWithoutItsSnapshot(t *testing.T) {
	inBlog(t, func(b *blog) {
		create, _ := b.backupCommands()
		b.loseSnapshotInTrial()
		b.expectExit(b.launch(b.owner, create...), exitFailed, "project blog is closed", "is incomplete: it lacks blog/db")
	})
}

func TestVolumeBackupWaitsForATrial(t *testing.T) {
	inBlog(t, func(b *blog) {
		apply := b.tryHalfway(70 * time.Second) // the cluster alone refuses after a minute
		b.expectText(b.manage("volume", "backup", "db", filepath.Join(b.dir, "db.tar.zst")), "waiting, because project blog")
		b.expectExit(apply, 0)
	})
}

func TestClusterBackupInEachPhaseOfARepeatedTrial(t *testing.T) {
	t.Parallel()
	for phase, want := range map[releaseobject.TrialPhase]struct{ note, version, post string }{
		releaseobject.TrialStarting:  {"the backup has release 2", "1", "hello"},
		releaseobject.TrialResetting: {"the backup has release 2", "1", "hello"},
		releaseobject.TrialRepeating: {"may be partly migrated", "2", migratedOnce},
	} {
		t.Run(string(phase), func(t *testing.T) {
			inBlog(t, func(b *blog) {
				create, restore := b.backupCommands()
				b.override = withIndex("index", "{x-skein: {mirrored: false}}")
				b.deploy("1")
				b.store("index", "hello")

				apply := b.rehearseHalfway("2", "/index")
				if phase == releaseobject.TrialRepeating {
					b.migrateIn(phase, "/index")
				}
				if !b.stepUntil(apply.exited, func() bool { return b.trialOf(blogName).In(phase) }) {
					t.Fatalf("the trial was never %s", phase)
				}

				b.machines[0].disk.Slow(100 * time.Millisecond) // so that the phase outlasts the backup
				b.expectText(b.run(b.owner, create...), want.note)
				b.heal()
				b.expectExit(apply, 0, "the trial passed")

				b.run(b.owner, "delete", "namespace", blogName)
				output := b.manage(restore...)
				if phase == releaseobject.TrialRepeating { // the worker's settings follow the migration
					b.expectText(output, "after a restore, apply the project again")
					b.deploy("2")
				}
				b.expectOpen()
				b.expectVersion(want.version)
				b.expectStored("db", want.post)
				b.expectStored("index", want.post)
			})
		})
	}
}

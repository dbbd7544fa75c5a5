package agenttest

import (
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent"
	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/agent/cluster/bootstrap"
	"github.com/skein-dev/skein/internal/storage/volumename"
)

// saveStateCopy returns the second copy of the only server's state, once that is current.
func (b *blog) saveStateCopy() []byte {
	b.pass(12 * time.Second)
	data, err := os.ReadFile(filepath.Join(b.machines[0].dir, bootstrap.StateCopyFile))
	b.check(err)
	return data
}

// recoverFrom recovers the only server, which has no Raft files on disk, from a second copy. Simulated nodes
// keep no records, so it writes that app:1 last ran with a build in a release.
func (b *blog) recoverFrom(stateCopy []byte, build string, release int64) (report string) {
	m := b.machines[0]
	b.Quit(m)
	b.check(os.WriteFile(filepath.Join(m.dir, bootstrap.StateCopyFile), stateCopy, 0o600))

	id, err := identity.Load(bootstrap.IdentityDir(m.dir))
	b.check(err)
	run := volumename.Run{Service: shopWeb, Workload: shopWeb, Image: "registry.test/app:1", Digest: buildDigest("app:1#" + build), Release: release, At: time.Now()}
	record := volumename.Project{Project: blogName, Ran: volumename.Runs{run}, Origin: volumename.Origin{Cluster: id.ClusterID()}}
	b.check(volumename.WriteProject(filepath.Join(m.dir, agent.VolumesDir), record))

	var out strings.Builder
	b.check(bootstrap.Recover(b.ctx, bootstrap.Recovery{DataDir: m.dir, Yes: true, Out: &out, Logger: slog.New(slog.DiscardHandler)}))
	b.test.Log(out.String())

	for _, proc := range m.past { // the checks must not consult the lost state
		proc.mu.Lock()
		proc.agent = nil
		proc.mu.Unlock()
	}

	configure := m.configure
	m.configure = func(cfg *agent.Config, proc *process) {
		configure(cfg, proc)
		cfg.Host.Stores = nil // those on disk
	}
	b.Start(m)
	return out.String()
}

// startsOfBuild counts the containers that have ever started with a build of app:1.
func (b *blog) startsOfBuild(build string) (count int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, i := range b.instances {
		if strings.Contains(i.String(), "app:1#"+build) {
			count++
		}
	}
	return count
}

func (b *blog) awaitMigration() {
	b.await("the migration runs", func() string {
		if len(b.containers(shopMigrate)) == 0 {
			return "it does not"
		}
		return ""
	})
}

func (b *blog) expectStopped() {
	b.test.Helper()
	b.awaitOutput("project blog is stopped", "status")
	b.pass(2 * time.Minute)
	if running := b.containers(shopServices...); len(running) > 0 {
		b.test.Errorf("the held project runs %q", running)
	}
}

func TestRecoveredProjectNeverStartsItsOlderImage(t *testing.T) {
	inBlog(t, func(b *blog) {
		b.override = followingKey
		b.expectNoRelease(b.owner)
		stateCopy := b.saveStateCopy()
		b.publish("1", 2)
		oldStarts := b.startsOfBuild("0")

		// Neither the update that is available again nor an undo may start the project.
		b.expectText(b.recoverFrom(stateCopy, "1", 2), "blog: release 2 has run")
		b.registry.push("app:1", "2")
		b.expectStopped()
		b.expectExit(b.launch(b.owner, "rollout", "undo", "-n", blogName, "--yes"), 1, "project blog is held", "apply -p blog")
		b.expectExit(b.launch(b.owner, "rollout", "undo", "deploy/web", "-n", blogName), 1, "project blog is held", "apply -p blog")
		b.expectText(b.finish(b.launch(b.owner, "explain", "deploy/web", "-n", blogName)).output, "Its project is held", buildDigest("app:1#1"))

		b.override = ""
		b.expectExit(b.launchApply(b.owner, "1"), 0, "release 3")
		if web := b.containers(shopWeb); len(web) != 1 || !strings.Contains(web[0], "app:1#1") {
			b.test.Errorf("web has the containers %q, want one of the build that last ran", web)
		}
		if got := b.startsOfBuild("0"); got != oldStarts {
			b.test.Errorf("the older build has started %d more containers", got-oldStarts)
		}
		b.expectPost()
		b.awaitOutput("No problems found", "status")
		b.expectNoRelease(b.owner)
	})
}

func TestFailedApplyOfHeldProjectIsNotRolledBack(t *testing.T) {
	inBlog(t, func(b *blog) {
		stateCopy := b.saveStateCopy()
		b.registry.push("app:1", "1")
		b.expectExit(b.launchApply(b.owner, "1", "--pull"), 0)
		oldStarts := b.startsOfBuild("0")
		b.recoverFrom(stateCopy, "1", 2)
		b.expectStopped()

		// The migration is deleted before it ends, so the services that depend on it are not written.
		b.setMigrationTime(time.Hour)
		apply := b.launchApply(b.owner, "1")
		b.awaitMigration()
		b.manage("delete", "jobs", "--all")
		b.finish(apply)
		b.awaitOutput("starts no Pods of", "status")
		b.pass(15 * time.Minute)
		if got := b.startsOfBuild("0"); got != oldStarts {
			b.test.Errorf("the older build has started %d more containers", got-oldStarts)
		}

		b.setMigrationTime(shopTick)
		b.expectExit(b.launchApply(b.owner, "1"), 0)
		if !slices.ContainsFunc(b.containers(shopWeb), func(c string) bool { return strings.Contains(c, "app:1#1") }) {
			b.test.Errorf("web has the containers %q, want the build that last ran", b.containers(shopWeb))
		}
	})
}

func TestRecoveryResumesNoTrial(t *testing.T) {
	inBlog(t, func(b *blog) {
		b.registry.push("app:1", "1")
		b.setMigrationTime(time.Minute)
		apply := b.launchApply(b.owner, "1", "--pull", "--trial")
		b.awaitMigration()
		stateCopy := b.saveStateCopy()
		b.setMigrationTime(shopTick)
		b.expectExit(apply, 0)

		// A new leader would abort the trial, and revert this write.
		b.check(os.WriteFile(b.postPath(), []byte("newer"), 0o600))
		b.expectText(b.recoverFrom(stateCopy, "1", 2), "a trial of project blog", "the snapshots of volume blog/db")
		b.expectStopped()

		b.expectExit(b.launchApply(b.owner, "1"), 0)
		if text, err := os.ReadFile(b.postPath()); string(text) != "newer" {
			b.test.Errorf("the database has the post %q (%v), want the newer one", text, err)
		}
	})
}

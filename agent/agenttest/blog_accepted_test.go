package agenttest

import (
	"strings"
	"testing"
	"time"
)

const withoutVolumes = `
services:
  db: {volumes: !reset []}
  worker: {volumes: !reset []}`

// pinMigration gives the migration an image of its own, so that an update of the application runs none.
// The override must end with its services.
func (b *blog) pinMigration() {
	b.registry.push("migrate:1", "0")
	b.override += "\n  migrate: {image: registry.test/migrate:1}"
}

// publishHalfway moves the tag of version 1, and returns while the update's migration runs.
func (b *blog) publishHalfway(build string) {
	b.setMigrationTime(blogMigration)
	defer b.setMigrationTime(shopTick)

	b.registry.push("app:1", build)
	b.await("the migration runs", func() string {
		if len(b.containers(shopMigrate)) == 0 {
			return "it does not"
		}
		return ""
	})
}

func TestOnlyAnApplyWithChangesInterruptsAnUpdate(t *testing.T) {
	inBlog(t, func(b *blog) {
		b.followTags()
		b.publishHalfway("1")
		b.expectExit(b.launchApply(b.ci, "1"), 0, "waiting for the trial")
		b.expectText(b.manage("rollout", "status"), "release 3 of project blog: succeeded")
		b.expectBuild("1")

		b.publishHalfway("2" + flawMark + shopWeb)
		b.source.Port++
		b.expectExit(b.launchApply(b.ci, "1"), 0, "interrupting the trial", "release 6")
		b.expectText(b.manage("rollout", "history"), "is applying another release")
		b.expectPost()
	})
}

func TestApplyKeepsTheDigestsOfARunningRelease(t *testing.T) {
	skipUnlessLong(t)
	inBlog(t, func(b *blog) {
		b.deploy("2")
		b.registry.push("app:2", "1")
		pull := b.releaseHalfway(blogMigration, "--pull")

		b.expectExit(b.launchApply(b.owner, "2"), 0, "waiting for release 3")
		b.expectExit(pull, 0)
		b.expectText(strings.Join(b.containers(shopWeb), " "), "app:2#1")
	})
}

func TestPartlyAppliedReleaseGetsNoUpdate(t *testing.T) {
	skipUnlessLong(t)
	inBlog(t, func(b *blog) {
		b.override = followingKey
		b.registry.push("app:2", "0"+flawMark+shopMigrate)
		b.expectExit(b.launchApply(b.owner, "2"), exitFailed)

		b.registry.push("app:2", "1")
		history := b.awaitOutput("release 2 was applied only in part", "rollout", "history")
		b.expectVersion("1")

		b.pasteApply(history, "to complete it", "2")
		b.registry.push("app:2", "2")
		b.awaitOutput("release 4 of project blog: succeeded", "rollout", "status")
	})
}

func TestTrialCoversOtherProfiles(t *testing.T) {
	inBlog(t, func(b *blog) {
		b.source.Mailer = true
		b.override = "services: {mailer: {profiles: [mail]}}\nx-skein: {trial: {settle: 1s}}"
		b.expectExit(b.launchApply(b.owner, "1", "--profile", "mail"), 0)

		b.registry.push("app:1", "1")
		b.expectExit(b.launchApply(b.owner, "1", "--trial", "--pull"), exitFailed, "mailer share the image", "--profile")
		b.expectExit(b.launchApply(b.owner, "2", "--trial"), exitFailed, "mailer share the image")

		// The mailer does not change, but fails with the next database.
		failures := 1
		b.mu.Lock()
		b.alsoBreaks = func(i *instance) bool {
			if i.service == shopMailer {
				failures--
			}
			return i.service == shopMailer && failures == 0
		}
		b.crashes = false
		b.mu.Unlock()
		b.source.DB = b.newTag("db", "")
		b.expectExit(b.launchApply(b.owner, "1", "--trial"), exitRolledBack, "service mailer failed")

		b.expectExit(b.launchApply(b.owner, "1", "--trial"), 0)
		b.expectVersion("1")
		b.expectPost()
	})
}

func TestApplyRepeatsNoMigrationAfterAnUpdateWithoutVolumes(t *testing.T) {
	skipUnlessLong(t)
	inBlog(t, func(b *blog) {
		b.override = followingKey + withoutVolumes
		b.expectExit(b.launchApply(b.owner, "1"), 0)

		b.publishHalfway("1" + flawMark + shopWeb)
		migrations := b.starts(shopMigrate)
		b.expectExit(b.launchApply(b.ci, "1"), exitPending, "waiting for release 3", "not rolled back because a migration has run")
		b.expectText(strings.Join(b.containers(shopWeb), " "), "app:1#0") // the old Pod keeps serving
		b.expectText(strings.Join(b.containers(shopWorker), " "), "app:1#1")
		if more := b.starts(shopMigrate) - migrations; more > 0 {
			b.test.Errorf("%d more migrations have run", more)
		}
	})
}

func TestWaitingApplyKeepsTheVerdictOfATrial(t *testing.T) {
	skipUnlessLong(t)
	inBlog(t, func(b *blog) {
		b.override = "x-skein: {trial: {settle: 1s}}"
		b.registry.push("app:2", "0"+flawMark+shopWeb)
		b.expectExit(b.releaseHalfway(blogMigration, "--trial", "--no-wait"), 0)
		b.expectExit(b.launchApply(b.owner, "2"), exitFailed, "has failed the trial of release 2")
		b.expectVersion("1")

		b.registry.push("app:2", "1")
		b.expectExit(b.releaseHalfway(blogMigration, "--trial", "--no-wait", "--pull"), 0)
		b.expectExit(b.launchApply(b.owner, "1"), exitFailed, "release 4 has replaced the image")
		b.expectText(strings.Join(b.containers(shopWeb), " "), "app:2#1")

		b.deploy("1") // on purpose
	})
}

func TestStoppedServiceDoesNotPassAnUpdateWithoutVolumes(t *testing.T) {
	skipUnlessLong(t)
	inBlog(t, func(b *blog) {
		b.override = followingKey + withoutVolumes
		b.pinMigration()
		b.expectExit(b.launchApply(b.owner, "1"), 0)

		b.registry.push("app:1", "1"+flawMark+shopWeb)
		b.await("the new version of web starts", func() string {
			if !strings.Contains(strings.Join(b.containers(shopWeb), " "), "app:1#1") {
				return "it does not"
			}
			return ""
		})
		b.manage("scale", "deploy/web", "--replicas", "0")
		b.awaitOutput("web was stopped before its new version was ready", "rollout", "status")

		b.manage("scale", "deploy/web", "--replicas", "1")
		b.expectText(strings.Join(b.containers(shopWeb), " "), "app:1#0")
	})
}

func TestStoppedServiceDoesNotPassAnUpdateThatHasMigrated(t *testing.T) {
	inBlog(t, func(b *blog) {
		b.override = followingKey + withoutVolumes
		b.expectExit(b.launchApply(b.owner, "1"), 0)

		b.publishHalfway("1" + flawMark + shopWeb)
		b.manage("scale", "deploy/web", "--replicas", "0")
		status := b.awaitOutput("release 3 of project blog: failed", "rollout", "status")
		b.expectText(status, "web was stopped before its new version was ready")
		b.expectText(b.manage("get", "deploy/web", "-o", "json"), buildDigest("app:1#1"+flawMark+shopWeb))

		// The next leader has never seen the service run.
		leader := b.leader()
		b.Kill(leader)
		b.Start(leader)
		b.pass(time.Minute)
		b.awaitOutput("release 3 of project blog: failed", "rollout", "status")
	})
}

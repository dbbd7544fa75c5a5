package agenttest

import (
	"strings"
	"testing"
	"time"
)

const (
	shortTrial     = "x-skein: {trial: {settle: 1s, deadline: 10s}}\n"
	directoryCache = `
services: {worker: {volumes: ["cache:/cache"]}}
volumes: {cache: {x-skein: {mirrored: false}}}`
)

func (b *blog) expectOpen() {
	b.test.Helper()
	b.pass(2 * time.Second)
	for _, i := range b.runningIn(blogName) {
		if !i.isOpen() {
			b.test.Errorf("%s is still closed", i)
		}
	}
}

// expectUpdated checks that web runs a build of app:1, and that the post is unchanged.
func (b *blog) expectUpdated(build string) {
	b.test.Helper()
	b.expectOpen()
	b.expectText(strings.Join(b.containers(shopWeb), " "), "app:1#"+build)
	b.expectPost()
}

func TestHintOfRefusedTrial(t *testing.T) {
	inBlog(t, func(b *blog) {
		b.manage("apply", "-f", b.writeFile("visitor.yaml", blogVisitor))
		b.pasteApply(b.expectExit(b.launchApply(b.owner, "2", "--trial"), exitFailed), "to update it anyway", "2")
		b.expectVersion("2")
		b.expectPost()
	})
}

// loseSnapshotInTrial returns the output of a trial that cannot be undone.
func (b *blog) loseSnapshotInTrial() string {
	b.override = shortTrial
	b.registry.push("app:2", "0"+flawMark+shopWeb)
	apply := b.tryHalfway(blogMigration)
	b.dropSnapshot(blogName, "db")
	return b.expectExit(apply, exitFailed, "stays closed")
}

// undoInStatus precedes the undo that the status suggests for a stuck trial.
const undoInStatus = "of its tag), or"

func TestHintsOpenAStuckTrial(t *testing.T) {
	skipUnlessLong(t)
	t.Parallel()
	ways := map[string]func(b *blog, failure string){
		"apply": func(b *blog, failure string) { b.pasteApply(failure, "to open it", "1") },
		"undo":  func(b *blog, failure string) { b.paste(failure, "that works, or") },
		"apply in status": func(b *blog, _ string) {
			b.pasteApply(b.awaitOutput("stays closed", "status"), "to open the project", "1")
		},
		"undo in status": func(b *blog, _ string) { b.followHint(undoInStatus, "status") },
		"next trial": func(b *blog, _ string) {
			b.pasteApply(b.expectExit(b.launchApply(b.owner, "1", "--trial"), exitFailed), "to open it", "1")
		},
	}

	for name, open := range ways {
		t.Run(name, func(t *testing.T) {
			inBlog(t, func(b *blog) {
				open(b, b.loseSnapshotInTrial())
				b.expectOpen()
				b.expectVersion("1")
				b.expectStored("db", "migrated")
			})
		})
	}
}

// needsInternet breaks a site that cannot connect to its server.
func needsInternet(i *instance) bool { return i.service == shopWeb && !i.call() }

func TestHintOfInconclusiveTrial(t *testing.T) {
	skipUnlessLong(t)
	inBlog(t, func(b *blog) {
		b.override = shortTrial
		b.breakAlso(needsInternet)
		const option = "trial: {isolate: false}"
		b.expectExit(b.launchApply(b.owner, "2", "--trial"), exitRolledBack, `set "`+option+`" under x-skein`)
		b.expectVersion("1")

		b.override = "x-skein:\n  " + option
		b.expectExit(b.launchApply(b.owner, "2", "--trial"), 0, "the trial passed")
		b.expectVersion("2")
		b.expectPost()
	})
}

func TestHintUndoesATrialThatHasPassed(t *testing.T) {
	skipUnlessLong(t)
	inBlog(t, func(b *blog) {
		b.override = shortTrial
		b.expectExit(b.tryHalfway(blogMigration), 0)
		b.breakAlso(func(i *instance) bool { return i.version["COLOR"] == "2" })
		b.crashWhenBroken()
		b.manage("delete", "pods", "--all")

		output := b.paste(b.awaitOutput("is not undone automatically", "status"), "is not undone automatically", "--yes")
		b.expectVersion("1")
		b.expectPost()

		b.breakAlso(nil)
		b.paste(output, "to undo the undo", "--yes")
		b.expectStored("db", "migrated")
	})
}

func TestHintInstallsAnAvailableUpdate(t *testing.T) {
	inBlog(t, func(b *blog) {
		b.override = strings.Replace(followingKey, "auto", "notify", 1)
		b.deploy("1")
		b.registry.push("app:1", "1")

		b.pasteApply(b.awaitOutput("to install it", "status"), "to install it", "1")
		b.expectUpdated("1")
	})
}

func TestHintsInstallARejectedUpdate(t *testing.T) {
	skipUnlessLong(t)
	inBlog(t, func(b *blog) {
		b.override = followingKey
		b.deploy("1")
		b.breakAlso(func(i *instance) bool { return i.version["image"] == "app:1#1" })
		b.registry.push("app:1", "1")
		status := b.awaitOutput("it failed in release", "status")

		b.breakAlso(nil)
		b.pasteApply(status, "it failed in release", "1")
		b.expectUpdated("1")

		b.manage("rollout", "undo")
		b.pasteApply(b.awaitOutput("had it and was undone", "status"), "had it and was undone", "1")
		b.expectUpdated("1")
	})
}

func TestHintInstallsAnUpdateThatCannotBeTried(t *testing.T) {
	skipUnlessLong(t)
	inBlog(t, func(b *blog) {
		b.override = followingKey
		b.deploy("1")
		b.breakAlso(needsInternet)
		b.registry.push("app:1", "1")

		b.pasteApply(b.awaitOutput("add --pull to install it without a trial", "status"), "once the cause is fixed", "1", "--pull")
		b.expectUpdated("1")
	})
}

func TestHintResumesUpdatesAfterARestore(t *testing.T) {
	inBlog(t, func(b *blog) {
		b.override = followingKey
		b.deploy("1")
		create, restore := b.backupCommands()
		b.manage(create...)
		b.run(b.owner, "down", "-p", blogName)
		output := b.manage(restore...)
		if strings.Contains(output, "backup schedules") {
			b.test.Error("the restore mentions backup schedules")
		}

		b.registry.push("app:1", "1")
		status := b.awaitOutput("are paused after a restore", "status")
		b.expectUpdated("0")
		b.expectText(status, b.suggested(output, "automatic updates are paused"))

		b.paste(output, "automatic updates are paused")
		b.pass(20 * time.Second)
		b.expectUpdated("1")
	})
}

func TestHintUnblocksUpdatesAfterAManualChange(t *testing.T) {
	skipUnlessLong(t)
	inBlog(t, func(b *blog) {
		b.override = followingKey
		b.deploy("1")
		b.pass(afterRelease)
		b.refused(exitRolledBack, "set", "env", "deploy/web", "COLOR=red"+flawMark+shopWeb)
		b.registry.push("app:1", "1")

		b.followHint("apply a version that works, or", "status")
		b.pass(20 * time.Second)
		b.expectUpdated("1")
	})
}

func TestHintUnblocksUpdatesAfterAFailedRelease(t *testing.T) {
	skipUnlessLong(t)
	inBlog(t, func(b *blog) {
		b.override = followingKey
		b.deploy("1")
		b.source.Files["conf.d/site"] = flawMark + shopWeb
		b.expectExit(b.launchApply(b.owner, "1"), exitRolledBack)
		b.registry.push("app:1", "1")

		b.followHint("apply a version that works, or", "status")
		b.pass(20 * time.Second)
		b.expectUpdated("1")
	})
}

func TestHintRecreatesTheJobOfAnUpdate(t *testing.T) {
	skipUnlessLong(t)
	inBlog(t, func(b *blog) {
		b.override = followingKey
		b.deploy("1")
		b.manage("delete", "jobs", "--all")
		b.registry.push("app:1", "1")

		b.pasteApply(b.awaitOutput("its Job does not exist", "status"), "its Job does not exist", "1")
		b.pass(20 * time.Second)
		b.expectUpdated("1")
	})
}

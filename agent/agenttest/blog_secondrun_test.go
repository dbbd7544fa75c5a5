package agenttest

import (
	"strings"
	"testing"
	"time"

	releaseobject "github.com/skein-dev/skein/agent/object/release"
)

// migratedOnce is the post after a second run; see migrateIn.
const migratedOnce = "hello, repeating"

// repeatHalfway tries version 2 on a host directory, and returns while the second run's migration runs.
func (b *blog) repeatHalfway() *command {
	b.useHostDirectory(shortTrial)
	apply := b.rehearseHalfway("2", "/exports")
	b.expectExported("hello")
	b.migrateIn(releaseobject.TrialRepeating, "/exports")
	return apply
}

// expectOpenAfterSecondRun checks that a version serves the data that the second run has migrated.
func (b *blog) expectOpenAfterSecondRun(version string) {
	b.test.Helper()
	b.expectOpen()
	b.expectVersion(version)
	b.expectStored("db", migratedOnce)
	b.expectExported(migratedOnce)
}

func (b *blog) expectClosed() {
	b.test.Helper()
	if t := b.trialOf(blogName); !t.IsStuck() {
		b.test.Errorf("the trial is not stuck: %+v", t)
	}
	for _, i := range b.runningIn(blogName) {
		if i.acceptsVisitors() {
			b.test.Errorf("%s is open", i)
		}
	}
}

// failSecondRun returns the output of a trial whose worker fails only with outgoing traffic.
func (b *blog) failSecondRun() string {
	b.lateFlaw.Store(&lateFlaw{"app:2#0", shopWorker})
	failure := b.expectExit(b.repeatHalfway(), exitFailed, "service worker", brokenLog, "was not undone", "stays closed")
	b.expectClosed()
	return failure
}

func TestApplyOpensAFailedSecondRun(t *testing.T) {
	inBlog(t, func(b *blog) {
		failure := b.failSecondRun()
		b.expectText(b.refused(exitFailed, "rollout", "abort"), "cannot be aborted")
		b.expectExit(b.launchApply(b.owner, "3", "--trial"), exitFailed, "still closed")

		b.pasteApply(failure, "to open it", "3")
		b.expectOpenAfterSecondRun("3")
	})
}

func TestUnchangedApplyOpensAFailedSecondRun(t *testing.T) {
	inBlog(t, func(b *blog) {
		b.lateFlaw.Store(&lateFlaw{"app:2#0", shopMigrate})
		b.expectExit(b.repeatHalfway(), exitFailed, "migrate", "stays closed")
		b.lateFlaw.Store(nil)

		b.pasteApply(b.awaitOutput("the second run fails", "status"), "to open the project", "2")
		b.expectOpenAfterSecondRun("2")
	})
}

// A rollback would run the earlier code on the migrated data.
func TestFailedFixOfASecondRunIsNotRolledBack(t *testing.T) {
	inBlog(t, func(b *blog) {
		b.lateFlaw.Store(&lateFlaw{"app:2#0", shopMigrate})
		b.expectExit(b.repeatHalfway(), exitFailed, "stays closed")
		b.breakAlso(func(i *instance) bool {
			if i.version["image"] == "app:1#0" {
				t.Errorf("%s starts on the migrated data", i)
			}
			return false
		})

		if fix := b.finish(b.launchApply(b.owner, "3"+badVersion)); fix.code == 0 {
			t.Errorf("the broken fix has succeeded:\n%s", fix.output)
		}
		b.deploy("4")
		b.expectOpenAfterSecondRun("4")
	})
}

func TestUndoOpensAFailedSecondRun(t *testing.T) {
	inBlog(t, func(b *blog) {
		b.failSecondRun()
		b.manage("rollout", "undo", "--yes")
		b.expectOpenAfterSecondRun("1")
	})
}

func TestUndoWithDataOpensAFailedSecondRun(t *testing.T) {
	inBlog(t, func(b *blog) {
		b.expectText(b.failSecondRun(), `status" shows the undo`)
		b.expectText(b.paste(b.awaitOutput("the second run fails", "status"), undoInStatus, "--yes"), "/srv/exports")
		b.expectOpen()
		b.expectVersion("1")
		b.expectPost()
		b.expectExported(migratedOnce)
	})
}

func TestDownEndsAFailedSecondRun(t *testing.T) {
	inBlog(t, func(b *blog) {
		b.failSecondRun()
		b.manage("down")
		b.pass(10 * time.Second)
		if trial := b.trialOf(blogName); trial.Active() || trial.Verdict != releaseobject.VerdictFailed {
			t.Errorf("the trial is %+v, want one that has failed and ended", trial)
		}

		b.deploy("3")
		b.expectOpenAfterSecondRun("3")
	})
}

func TestFailedSecondRunOpensOnlyOnceItWorks(t *testing.T) {
	inBlog(t, func(b *blog) {
		b.failSecondRun()
		b.manage("scale", "deploy/worker", "--replicas", "0")
		b.pass(20 * time.Second)
		b.expectClosed()

		b.manage("scale", "deploy/worker", "--replicas", "1", "--no-wait")
		b.pass(20 * time.Second)
		b.expectClosed()

		b.lateFlaw.Store(nil)
		b.awaitOutput("release 3 of project blog: succeeded", "rollout", "status")
		b.expectOpenAfterSecondRun("2")
		if status := b.run(b.owner, "status"); strings.Contains(status, "closed") {
			t.Error("the status still reports the closure")
		}
	})
}

func TestDeletedServiceDoesNotPassASecondRun(t *testing.T) {
	inBlog(t, func(b *blog) {
		b.failSecondRun()
		b.manage("delete", "deploy/worker")
		b.pass(20 * time.Second)
		b.expectClosed()

		b.deploy("3")
		b.expectOpenAfterSecondRun("3")
	})
}

func TestSecondRunCannotBeInterrupted(t *testing.T) {
	inBlog(t, func(b *blog) {
		apply := b.repeatHalfway()
		apply.interrupt()
		b.expectExit(apply, exitCanceled, "cannot be aborted")

		for _, line := range []string{"down", "scale deploy/web --replicas 0", "delete jobs --all"} {
			if refusal := b.refused(exitFailed, strings.Fields(line)...); strings.Contains(refusal, "rollout abort") {
				t.Errorf("%q suggests an abort, which is refused", line)
			}
		}

		refusal := b.refused(exitFailed, "rollout", "abort")
		b.expectText(b.paste(refusal, "cannot be aborted"), "succeeded")
		b.expectOpenAfterSecondRun("2")
	})
}

func TestSecondRunOutlivesItsToken(t *testing.T) {
	inBlog(t, func(b *blog) {
		apply := b.repeatHalfway()
		b.run(b.owner, "token", "revoke", b.tokenID(b.ci))

		b.expectExit(b.follow(b.owner), 0)
		b.expectExit(apply, exitDenied)
		b.expectOpenAfterSecondRun("2")
	})
}

func TestUndoWithDataAfterASecondRun(t *testing.T) {
	inBlog(t, func(b *blog) {
		b.expectExit(b.repeatHalfway(), 0, "the trial passed")

		output := b.manage("rollout", "undo", "--data", "--yes")
		b.expectText(output, "/srv/exports")
		b.expectVersion("1")
		b.expectPost()
		b.expectExported(migratedOnce)

		b.paste(output, "to undo the undo", "--yes")
		b.expectOpenAfterSecondRun("2")
	})
}

package agenttest

import (
	"strings"
	"testing"
	"time"
)

func TestTrialRefusesDirectWritesUntilItIsAborted(t *testing.T) {
	inBlog(t, func(b *blog) {
		apply := b.tryHalfway(time.Hour)

		var refusal string
		for _, line := range []string{
			"scale deploy/web --replicas 0",
			"restart deploy/db",
			"rollout pause deploy/web",
			"rollout undo deploy/web",
			"rollout abort deploy/web",
			"label deploy/web app.kubernetes.io/part-of-",
			"delete pods -l app=db",
			"delete jobs --all",
			"delete services --all",
			"delete pvc/db",
		} {
			refusal = b.refused(exitFailed, strings.Fields(line)...)
			b.expectText(refusal, "project blog is in the trial of a release", "rollout abort -n blog")
		}

		b.expectText(b.paste(refusal, "to undo it now"), "returned to release 1 with its data")
		b.expectVersion("1")
		b.expectPost()
		b.manage("restart", "deploy/web")
		b.expectExit(apply, exitRolledBack, "has canceled the release")
	})
}

func TestAbortLeavesAnOrdinaryReleaseAlone(t *testing.T) {
	inBlog(t, func(b *blog) {
		apply := b.releaseHalfway(blogMigration)
		b.expectText(b.refused(exitFailed, "rollout", "abort"), "has no trial in progress")
		b.expectExit(apply, 0)
		b.expectVersion("2")
	})
}

func TestStuckTrialAcceptsDirectWrites(t *testing.T) {
	inBlog(t, func(b *blog) {
		b.loseSnapshotInTrial()
		b.expectText(b.refused(exitFailed, "rollout", "abort"), "to open it")
		b.manage("down")
	})
}

func TestNamespaceCanBeDeletedDuringATrial(t *testing.T) {
	inBlog(t, func(b *blog) {
		b.tryHalfway(time.Hour)
		b.run(b.owner, "delete", "namespace", blogName)
	})
}

func TestRunWaitsForATrial(t *testing.T) {
	inBlog(t, func(b *blog) {
		apply := b.tryHalfway(blogMigration)
		run := b.launch(b.owner, "run", "-n", blogName, "--from", "deploy/web", "--", "true")
		b.pass(2 * time.Second)
		b.manage("rollout", "abort")
		b.expectExit(apply, exitRolledBack)

		// A one-off Pod has no label "app".
		b.awaitOutput("app:1", "get", "pods", "-l", "!app", "-o", "jsonpath={.items[*].spec.containers[0].image}")
		run.interrupt()
		b.expectText(b.finish(run).output, "waiting, because project blog")
	})
}

func TestExplicitTimeoutEndsTheWaitForAMigration(t *testing.T) {
	inBlog(t, func(b *blog) {
		b.expectExit(b.releaseHalfway(time.Minute, "--timeout", "10s"), exitPending, "has not finished after 10s")
		b.expectExit(b.follow(b.ci), 0)
		b.expectVersion("2")
	})
}

func TestRolloutStatusMentionsALaterDown(t *testing.T) {
	inBlog(t, func(b *blog) {
		if output := b.manage("rollout", "status"); strings.Contains(output, "warning") {
			t.Error("a healthy project gets a warning")
		}

		b.run(b.owner, "down", "-p", blogName)
		b.expectText(b.manage("rollout", "status"), "succeeded", "project blog is down now")
		b.expectExit(b.follow(b.owner), 0, "project blog is down now")
	})
}

package agenttest

import (
	"strings"
	"testing"
	"time"
)

func (b *blog) disableRollbackOfWeb() {
	b.manage("annotate", "deploy/web", "skein.dev/rollback=manual", "--overwrite")
	b.crashWhenBroken()
}

func TestHintReturnsTheCodeOfAFailedRelease(t *testing.T) {
	inBlog(t, func(b *blog) {
		b.disableRollbackOfWeb()
		b.source.Files["conf.d/site"] = flawMark + shopWeb
		failure := b.expectExit(b.launchApply(b.owner, "1"), exitPending)
		b.store("db", "newer")

		b.source.Files["conf.d/site"] = "0"
		b.deploy("3")
		b.deploy("4")

		b.paste(failure, "and keep the data")
		b.expectVersion("1")
		b.expectStored("db", "newer")
	})
}

func TestNoHintReturnsOnlyTheCodeAfterAMigration(t *testing.T) {
	inBlog(t, func(b *blog) {
		b.disableRollbackOfWeb()
		failure := b.expectExit(b.launchApply(b.owner, "2"+flawMark+shopWeb), exitPending, "to return to the earlier code and data")
		if strings.Contains(failure, "keep the data") {
			b.test.Error("the output suggests the earlier image for the migrated data")
		}
	})
}

func TestHintOfFailedReleaseWithADirectory(t *testing.T) {
	inBlog(t, func(b *blog) {
		// The earlier version does not need a directory that the failed one has added.
		b.override = directoryCache
		failure := b.expectExit(b.launchApply(b.owner, "2"+flawMark+shopWeb), exitPending)
		b.store("db", "damaged")
		b.paste(failure, "to return to the earlier code and data", "--yes")
		b.expectPost()

		b.deploy("1")
		failure = b.expectExit(b.launchApply(b.owner, "3"+flawMark+shopWeb), exitPending, "cache was not mirrored")
		if strings.Contains(failure+b.awaitOutput("cache was not mirrored", "status"), "--data") {
			b.test.Error("the output suggests an undo that is refused")
		}

		b.paste(b.refused(exitFailed, "rollout", "undo", "--data"), "to return only the code")
		b.expectVersion("1")
		b.expectPost()
	})
}

func TestHintRecoversAClaimForAnUndo(t *testing.T) {
	skipUnlessLong(t)
	inBlog(t, func(b *blog) {
		b.store("uploads", "photo")
		b.override = `services: {worker: {volumes: !override ["./worker.conf:/worker.conf"]}}`
		b.deploy("2")
		b.manage("volume", "rm", "uploads")
		b.pass(time.Second)

		b.followHint("recover it", "rollout", "undo")
		b.manage("rollout", "undo")
		b.expectVersion("1")
		b.expectStored("uploads", "photo")
	})
}

func TestHintStopsAMigration(t *testing.T) {
	skipUnlessLong(t)
	inBlog(t, func(b *blog) {
		apply := b.releaseHalfway(time.Hour)
		b.net.PowerOff(apply.host)
		apply.interrupt() // the cluster does not see this

		b.paste(b.expectExit(b.launchApply(b.owner, "3", "--timeout", "40s"), exitPending), "to stop it")
		b.deploy("3")
		b.expectPost()
	})
}

// expectColor checks the variable of all containers of web, and the post.
func (b *blog) expectColor(color string) {
	b.test.Helper()
	b.pass(2 * time.Second)
	all := b.containers(shopWeb)
	if len(all) == 0 || strings.Count(strings.Join(all, ""), "COLOR="+color+" ") != len(all) {
		b.test.Errorf("web has the containers %q, want the color %s", all, color)
	}
	b.expectPost()
}

func TestHintsOfACanary(t *testing.T) {
	skipUnlessLong(t)
	inBlog(t, func(b *blog) {
		b.manage("scale", "deploy/web", "--replicas", "2")
		b.manage("annotate", "deploy/web", "skein.dev/canary=1")

		b.paste(b.manage("set", "env", "deploy/web", "COLOR=red"), "cancel with")
		b.expectColor("1")
		b.paste(b.manage("set", "env", "deploy/web", "COLOR=green"), "continue with")
		b.expectColor("green")

		b.manage("set", "env", "deploy/web", "COLOR=blue")
		b.followHint("to continue or", "explain", "deploy/web")
		b.expectColor("green")
	})
}

func TestHintsOfAPausedAndAFinishedRollout(t *testing.T) {
	skipUnlessLong(t)
	inBlog(t, func(b *blog) {
		b.manage("rollout", "pause", "deploy/web")
		b.paste(b.manage("set", "env", "deploy/web", "COLOR=red"), "to roll out the change")
		b.expectColor("red")

		b.paste(b.refused(exitFailed, "rollout", "abort", "deploy/web"), "to revert a finished rollout")
		b.expectColor("1")

		b.followHint("cancel the change", "patch", "deploy/web", "--timeout", "5s", "-p",
			`{"spec": {"template": {"spec": {"containers": [{"name": "web", "envFrom": [{"secretRef": {"name": "missing"}}]}]}}}}`)
		b.expectColor("1")
	})
}

func TestHintsOfAFailedRollout(t *testing.T) {
	skipUnlessLong(t)
	inBlog(t, func(b *blog) {
		b.pass(afterRelease)
		b.breakAlso(func(i *instance) bool { return i.version["COLOR"] == "red" })
		failure := b.refused(exitRolledBack, "set", "env", "deploy/web", "COLOR=red")
		b.breakAlso(nil)
		b.paste(failure, "retry with")
		b.expectColor("red")
	})
}

func TestHintRetriesAFailedRelease(t *testing.T) {
	skipUnlessLong(t)
	inBlog(t, func(b *blog) {
		b.override = "services: {web: {environment: {COLOR: red}}}"
		b.breakAlso(func(i *instance) bool { return i.version["COLOR"] == "red" })
		b.expectExit(b.launchApply(b.owner, "1"), exitRolledBack, "to retry, apply the project again")

		b.breakAlso(nil)
		b.expectExit(b.launchApply(b.owner, "1"), 0)
		b.expectColor("red")
	})
}

func TestHintRollsBackAFailedRollout(t *testing.T) {
	skipUnlessLong(t)
	inBlog(t, func(b *blog) {
		b.deploy("2")
		b.disableRollbackOfWeb()
		b.pass(afterRelease)
		b.paste(b.refused(exitPending, "set", "env", "deploy/web", "COLOR=red"+flawMark+shopWeb), "roll back with")
		b.expectColor("2")
	})
}

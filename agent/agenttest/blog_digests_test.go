package agenttest

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/leader/releases/imageupdate"
)

const (
	followedServices = `
services:
  task: {image: "registry.test/app:1", x-skein: {schedule: "0 0 1 7 *"}}
  mailer: {depends_on: {web: {condition: service_started, restart: true}}}
`
	followingKey = `x-skein: {update: {mode: auto, window: "daily 00:00-23:59", min_age: 0, interval: 2s}, trial: {settle: 1s}}`
)

// followTags adds a privileged service and a scheduled task, and then turns on updates as CI.
func (b *blog) followTags() {
	b.source.Mailer = true
	b.source.Privileged = true
	b.override = followedServices
	b.expectExit(b.launchApply(b.owner, "1", "--allow"), 0)

	b.override += followingKey
	b.expectNoRelease(b.ci)
}

// expectNoRelease applies version 1, which must restart nothing, and returns the output.
func (b *blog) expectNoRelease(user shopUser) string {
	b.test.Helper()
	before := b.containers(shopServices...)
	output := b.expectExit(b.launchApply(user, "1"), 0)
	if strings.Contains(output, "recorded") {
		b.test.Error("the apply has made a release")
	}
	b.expectUntouched(before)
	return output
}

func (b *blog) expectNothingToApply() {
	b.test.Helper()
	for line := range strings.Lines(b.expectNoRelease(b.owner)) {
		changed := strings.HasSuffix(line, " configured\n") || strings.HasSuffix(line, " created\n")
		if changed && !strings.HasPrefix(line, "namespace/") { // it has the path of the checkout
			b.test.Errorf("the apply reports %q", line)
		}
	}
}

// awaitOutput repeats a command until its output contains text, and returns that output.
func (b *blog) awaitOutput(text string, args ...string) string {
	b.test.Helper()
	output := ""
	for range 30 {
		b.pass(2 * time.Second)
		output = b.finish(b.launch(b.owner, append(args, "-n", blogName)...)).output
		if strings.Contains(output, text) {
			b.test.Log(output)
			return output
		}
	}
	b.test.Fatalf("the output lacks %q:\n%s\n%s", text, output, b.manage("rollout", "history"))
	return ""
}

// publish moves the tag of version 1, and waits until the release with a number has succeeded.
func (b *blog) publish(build string, number int) {
	b.test.Helper()
	b.registry.push("app:1", build)
	b.awaitOutput(fmt.Sprintf("release %d of project blog: succeeded", number), "rollout", "status")
}

// expectBuild checks the digest of the three services, the task and the migration that share the image.
func (b *blog) expectBuild(build string) {
	b.test.Helper()
	objects := b.mustRun(b.owner, "get", "deployments,cronjobs,jobs", "-n", blogName, "-o", "json")
	if got := strings.Count(objects, buildDigest("app:1#"+build)); got != 5 {
		b.test.Errorf("%d workloads have build %s, want 5", got, build)
	}
}

func TestApplyChangesNothingAfterAnUpdate(t *testing.T) {
	inBlog(t, func(b *blog) {
		b.followTags()
		b.run(b.owner, "token", "revoke", b.tokenID(b.ci))
		b.manage("scale", "deploy/web", "--replicas", "2")

		b.publish("1"+flawMark+shopWeb, 4) // the undo
		b.expectBuild("0")
		b.expectNothingToApply()

		b.publish("2", 5)
		b.expectBuild("2")
		b.expectNothingToApply()
		if got := b.containers(shopWeb); len(got) != 2 {
			b.test.Errorf("web has the containers %q, want two", got)
		}
		b.expectText(b.manage("audit", "--user", imageupdate.User), "web", "task", "migrate-")

		b.override = followedServices
		b.expectText(b.expectNoRelease(b.owner), "configmap/compose.updates pruned", "secret/compose.updates pruned")
	})
}

func TestUpdateFollowsARevertAndAManualChange(t *testing.T) {
	skipUnlessLong(t)
	inBlog(t, func(b *blog) {
		b.followTags()
		b.manage("volume", "snapshot", "db", "--name", "saved")
		b.manage("volume", "revert", "db", "saved", "--yes")
		b.manage("patch", "deploy/web", "-p", `{"spec": {"template": {"metadata": {"annotations": {"note": "manual"}}}}}`)

		b.publish("1", 4) // release 3 is found running
		b.expectNothingToApply()
		b.expectText(b.manage("get", "deploy/web", "-o", "yaml"), "note: manual")

		b.publish("2", 5)
		b.deploy("2") // without a conflict
	})
}

func TestUpdateMovesNoOtherProject(t *testing.T) {
	skipUnlessLong(t)
	inBlog(t, func(b *blog) {
		b.followTags()
		b.publish("1", 3)

		file := b.writeFile("compose.yaml", `services: {web: {image: "registry.test/app:1"}}`)
		b.expectText(b.run(b.owner, "apply", "-f", file, "-p", "other", "--dry-run", "-o", "json"), buildDigest("app:1#0"))
	})
}

func TestUpdatePassesWebhooks(t *testing.T) {
	skipUnlessLong(t)
	inBlog(t, func(b *blog) {
		b.followTags()
		before := b.containers(shopServices...)
		b.run(b.owner, "apply", "-f", b.writeFile("webhook.yaml", b.startWebhook()))

		b.registry.push("app:1", "1")
		b.awaitOutput("no releases on Fridays", "rollout", "history")
		b.expectUntouched(before)
	})
}

func TestUpdateOfARestoredProject(t *testing.T) {
	skipUnlessLong(t)
	inBlog(t, func(b *blog) {
		b.followTags()
		file := filepath.Join(b.dir, "cluster.snap")
		b.run(b.owner, "snapshot", "save", file)
		b.run(b.owner, "down", "-p", blogName)
		b.run(b.owner, "snapshot", "restore", file, "--yes")
		b.run(b.owner, "backup", "resume", "updates/"+blogName)

		b.publish("1", 3)
		b.expectBuild("1")
		b.expectNothingToApply()
	})
}

func TestApplyReportsATrial(t *testing.T) {
	inBlog(t, func(b *blog) {
		b.override = "x-skein: {trial: {settle: 1s}}"
		b.expectExit(b.launchApply(b.ci, "2", "--trial", "--dry-run"), 0, "Trial:")
		b.expectExit(b.launchApply(b.ci, "2"+flawMark+shopWeb, "--trial"), exitRolledBack, "last log lines of web:\n  ", "no acknowledged write was lost")
		b.expectExit(b.launchApply(b.ci, "2", "--trial"), 0, "project blog: stopping the services", "the trial passed; the project was paused for")
		b.expectVersion("2")
	})
}

func TestTrialOutlastsItsClient(t *testing.T) {
	skipUnlessLong(t)
	inBlog(t, func(b *blog) {
		b.expectExit(b.launchApply(b.ci, "2", "--trial", "--no-wait"), 0, "the trial continues in the cluster")
		b.expectExit(b.launch(b.ci, "rollout", "status", "--timeout", "3s", "-n", blogName), exitPending, "the trial continues")
		b.expectExit(b.follow(b.ci), 0, "the trial passed")

		b.override = "x-skein: {trial: {settle: 1h}}"
		apply := b.launchApply(b.ci, "3", "--trial")
		b.pass(150 * time.Second) // longer than the default timeout
		apply.interrupt()
		b.expectExit(apply, exitCanceled, "the cluster is undoing the trial")
		b.expectExit(b.follow(b.ci), exitRolledBack, "has canceled")
		b.expectVersion("2")
	})
}

func TestUpdateWithoutVolumesFollowsARollback(t *testing.T) {
	skipUnlessLong(t)
	inBlog(t, func(b *blog) {
		b.override = followingKey + `
services:
  db: {volumes: !override ["db:/data:ro"]}
  worker: {volumes: !override ["./worker.conf:/worker.conf:ro"]}`
		b.pinMigration()
		b.deploy("1")

		b.registry.push("app:1", "1"+flawMark+shopWeb)
		b.awaitOutput("release 3 of project blog: rolled back", "rollout", "status")
		b.publish("2", 4)
		b.expectNothingToApply()
	})
}

func TestTrialIsRefusedBeforeAnUpload(t *testing.T) {
	skipUnlessLong(t)
	inBlog(t, func(b *blog) {
		claims := b.manage("get", "pvc", "-o", "name")
		b.source.Templates = true
		b.source.Files["templates/page"] = "0"
		b.override = `services: {agent: {image: "registry.test/app:1", network_mode: host}}`

		b.expectExit(b.launchApply(b.owner, "2", "--trial", "--allow"), exitFailed, "a trial cannot close service agent")
		if got := b.manage("get", "pvc", "-o", "name"); got != claims {
			b.test.Errorf("the claims are %q, want %q", got, claims)
		}
	})
}

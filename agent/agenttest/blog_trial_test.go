package agenttest

import (
	"os"
	"strings"
	"testing"
	"time"
)

// tryHalfway tries version 2 as CI, and returns once its migration has damaged the post.
func (b *blog) tryHalfway(migrationTime time.Duration) *command {
	cmd := b.releaseHalfway(migrationTime, "--trial")
	b.check(os.WriteFile(b.postPath(), []byte("migrated"), 0o600))
	return cmd
}

func TestTrialIsUndoneWhenItsTokenIsRevoked(t *testing.T) {
	inBlog(t, func(b *blog) {
		apply := b.tryHalfway(blogMigration)
		b.run(b.owner, "token", "revoke", b.tokenID(b.ci))

		b.expectExit(b.follow(b.owner), exitRolledBack, "has been revoked")
		b.expectExit(apply, exitDenied)
		b.expectVersion("1")
		b.expectPost()
	})
}

func TestTrialIsUndoneWhenAWebhookRefuses(t *testing.T) {
	skipUnlessLong(t)
	inBlog(t, func(b *blog) {
		b.source.Mailer = true // it changes before the migration, so the undo must update a Deployment
		b.deploy("1")
		file := b.writeFile("webhook.yaml", b.startWebhook())
		apply := b.tryHalfway(blogMigration)
		b.run(b.owner, "apply", "-f", file)

		b.expectExit(apply, exitRolledBack, "no releases on Fridays")
		b.expectVersion("1")
		b.expectPost()
		if got := b.containers(shopMailer); len(got) != 1 || !strings.Contains(got[0], "app:1#") {
			b.test.Errorf("the mailer has the containers %q, want one of version 1", got)
		}
	})
}

// starts returns how many Pods of a service have started.
func (b *blog) starts(service string) (count int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, i := range b.instances {
		if i.service == service {
			count++
		}
	}
	return count
}

// Virtual time starts at midnight.
const blogSchedules = `
x-skein: {update: {mode: auto, window: "daily 00:00-01:00", min_age: 0s, interval: 10s}}
services: {` + shopReport + `: {image: "registry.test/db:1", x-skein: {schedule: "* * * * *"}}}`

func TestTrialStartsNoStoppedServiceOrScheduledTask(t *testing.T) {
	skipUnlessLong(t)
	inBlog(t, func(b *blog) {
		b.source.Mailer = true
		b.override = blogSchedules
		b.deploy("1")
		b.manage("scale", "deploy/mailer", "--replicas", "0")
		b.registry.push("app:2", "0"+badVersion)

		apply := b.tryHalfway(65 * time.Second)
		mailers := b.starts(shopMailer) // unlike the undo and the update, any apply starts it
		reports := b.starts(shopReport)
		time.Sleep(62 * time.Second)
		if b.starts(shopReport) != reports {
			b.test.Error("the scheduled task ran during the trial")
		}
		b.expectExit(apply, exitRolledBack)
		b.expectPost()

		b.registry.push("app:1", "1")
		b.await("the update starts", func() string {
			if web := strings.Join(b.containers(shopWeb), " "); !strings.Contains(web, "app:1#1") {
				return "web has the containers: " + web
			}
			return ""
		})
		b.expectExit(b.follow(b.owner), 0)

		reports = b.starts(shopReport)
		time.Sleep(62 * time.Second)
		if b.starts(shopReport) == reports {
			b.test.Error("the schedule has not resumed")
		}
		if got := b.starts(shopMailer) - mailers; got != 0 {
			b.test.Errorf("the stopped mailer has started %d times", got)
		}
	})
}

const blogWebhook = `
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: blog}
webhooks:
  - name: blog.webhook.test
    admissionReviewVersions: [v1]
    sideEffects: None
    clientConfig: {service: {namespace: blog, name: web, port: 8000}}
    rules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [limitranges]}]
`

const blogVisitor = `{apiVersion: v1, kind: Pod, metadata: {name: visitor}, spec: {
  containers: [{name: visitor, image: "registry.test/db:1", volumeMounts: [{name: db, mountPath: /data}]}],
  volumes: [{name: db, persistentVolumeClaim: {claimName: db}}]}}`

// expectNoTrial checks that a trial of version 2 is refused, and changes nothing.
func (b *blog) expectNoTrial(reason string) {
	b.test.Helper()
	before := b.containers(shopServices...)
	b.expectExit(b.launchApply(b.owner, "2", "--trial", "--allow"), exitFailed, reason)
	b.expectUntouched(before)
}

func TestTrialRefusesProjectThatCannotBeClosedOrUndone(t *testing.T) {
	inBlog(t, func(b *blog) {
		b.override = `services: {worker: {network_mode: host}}`
		b.expectNoTrial("the host's network")

		b.override = ""
		for reason, manifest := range map[string]string{"admission webhook": blogWebhook, "pod visitor also mounts": blogVisitor} {
			file := b.writeFile("obstacle.yaml", manifest)
			b.manage("apply", "-f", file)
			b.expectNoTrial(reason)
			b.manage("delete", "-f", file)
		}

		b.override = `{services: {worker: {volumes: ["share:/share"]}}, volumes: {share: {driver_opts: {type: nfs, o: addr=nfs.test, device: ":/share"}}}}`
		b.expectNoTrial("share")

		b.override = ""
		b.manage("rollout", "pause", "deploy/web")
		b.expectNoTrial("a trial needs a healthy project")
	})
}

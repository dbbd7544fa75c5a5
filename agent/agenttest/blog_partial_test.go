package agenttest

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/auth/authz"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// unwatchedMigration outlasts a lost client and its reservation.
const unwatchedMigration = 30 * time.Second

// launchRun runs a service of a version once.
func (b *blog) launchRun(user shopUser, version, service string) *command {
	return b.launch(user, slices.Concat([]string{"run", "--rm", "--stdin=false"}, b.checkOut(user, version), []string{service, oneOffCommand})...)
}

// expectRun checks that a one-off Pod has started, and returns the output. The command then fails, because
// it cannot attach to a simulated container.
func (b *blog) expectRun(cmd *command, parts ...string) string {
	b.test.Helper()
	output := b.expectExit(cmd, exitFailed, parts...)
	b.expectText(output, "it exited with code 0")
	return output
}

// loseClient ends a command without letting it contact the cluster again.
func (b *blog) loseClient(cmd *command) {
	b.net.PowerOff(cmd.host)
	cmd.interrupt()
	b.finish(cmd)
}

func (b *blog) expectReleases(count int) {
	b.test.Helper()
	if got := strings.Count(b.manage("rollout", "history"), "succeeded"); got != count {
		b.test.Errorf("%d releases have succeeded, want %d", got, count)
	}
}

func TestRunStartsMissingDependenciesInOrder(t *testing.T) {
	inBlog(t, func(b *blog) {
		b.manage("down")
		migrations := b.starts(shopMigrate)

		b.expectRun(b.launchRun(b.ci, "1", shopWeb), "deployment/db created", "job/migrate-")

		if got := b.starts(shopMigrate) - migrations; got != 1 {
			b.test.Errorf("the migration ran %d times, want once", got)
		}
		if running := b.containers(shopServices...); len(running) != 1 || len(b.containers(shopDB)) != 1 {
			b.test.Errorf("the containers are %q, want only the database", running)
		}
		b.expectPost()
		b.expectReleases(1)

		database := b.containers(shopDB)
		b.deploy("1")
		if now := b.containers(shopDB); !slices.Equal(now, database) {
			b.test.Errorf("the database is %q after the apply, want %q", now, database)
		}
	})
}

func TestRunContinuesWithoutItsClient(t *testing.T) {
	inBlog(t, func(b *blog) {
		b.override = `services:
  cache: {image: "registry.test/db:1", restart: always, depends_on: {migrate: {condition: service_completed_successfully}}}
  web: {depends_on: [cache]}`
		b.setMigrationTime(unwatchedMigration)
		run := b.launchRun(b.ci, "2", shopWeb)
		b.awaitMigration()
		b.loseClient(run)

		if len(b.containers("cache")) > 0 {
			b.test.Error("the cache has started before the end of the migration")
		}
		b.await("the cache runs", func() string {
			if len(b.containers("cache")) == 0 {
				return "it does not"
			}
			return ""
		})
	})
}

func TestRunWritesFilesAndUpdatesNoService(t *testing.T) {
	inBlog(t, func(b *blog) {
		b.source.Templates = true
		b.source.Files["templates/mail"] = "1"
		b.deploy("1")
		before := b.containers(shopServices...)

		b.source.Files["templates/mail"] = "2"
		b.expectRun(b.launchRun(b.ci, "1", shopWorker), "updated from", "templates: 1 file")

		b.expectUntouched(before)
		b.expectReleases(2)
		if again := b.expectRun(b.launchRun(b.ci, "1", shopWorker)); strings.Contains(again, "updated from") {
			b.test.Error("the second run has written the file again")
		}
	})
}

func TestRunWaitsForARelease(t *testing.T) {
	inBlog(t, func(b *blog) {
		b.loseClient(b.releaseHalfway(unwatchedMigration))

		b.expectRun(b.launchRun(b.owner, "3", shopWeb), "release 2 by ci to finish")

		b.expectText(b.manage("rollout", "status"), "release 2 of project blog: succeeded")
	})
}

// addRestrictedUser returns a user who may change everything in the blog but its Deployments, and of those
// only the named ones.
func (b *blog) addRestrictedUser(deployments ...string) shopUser {
	const roles = `
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: restricted}
rules:
  - {apiGroups: ["", batch, networking.k8s.io], resources: ["*"], verbs: ["*"]}
  - {apiGroups: [apps], resources: [deployments], verbs: [patch, update], resourceNames: [%[1]s]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: restricted}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: restricted}
subjects: [{apiGroup: rbac.authorization.k8s.io, kind: Group, name: %[2]q}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: inspector}
rules: [{apiGroups: [skein.dev], resources: [images/config], verbs: [get]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: inspector}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: inspector}
subjects: [{apiGroup: rbac.authorization.k8s.io, kind: Group, name: %[2]q}]
`
	b.manage("apply", "-f", b.writeFile("roles.yaml", fmt.Sprintf(roles, strings.Join(deployments, ", "), authz.RoleGroup("view", blogName))))
	return b.addUser("intern", "view")
}

func TestRestrictedUserAppliesThroughARelease(t *testing.T) {
	inBlog(t, func(b *blog) {
		intern := b.addRestrictedUser(shopDB, shopWeb, shopWorker)

		b.expectExit(b.launchApply(intern, "2"), 0, "release 2 of project blog recorded")
		b.expectVersion("2")
		b.expectText(b.manage("rollout", "history"), "intern")

		before := b.containers(shopServices...)
		b.expectExit(b.launchApply(intern, "2"), 0, "project blog unchanged")
		b.expectExit(b.launchApply(intern, "3", "--trial"), exitDenied, "--trial needs the edit role")
		b.expectUntouched(before)
	})
}

func TestRestrictedUserCancelsOnlyTheirOwnRelease(t *testing.T) {
	inBlog(t, func(b *blog) {
		intern := b.addRestrictedUser(shopDB, shopWeb, shopWorker)
		apply := b.releaseHalfway(blogMigration)
		asIntern := &Cluster{net: b.net, admin: intern.token}
		client := asIntern.newClient(1, b.machines[0])
		defer client.close()

		stream, err := client.WatchRelease(b.ctx, &skeinv1.WatchReleaseRequest{Namespace: blogName})
		b.check(err)
		running, err := stream.Receive()
		b.check(err)
		_, err = client.CancelRelease(b.ctx, &skeinv1.CancelReleaseRequest{Namespace: blogName, Id: running.GetId()})
		b.expectText(errorText(err), "permission denied")
		b.expectExit(apply, 0)

		b.setMigrationTime(blogMigration)
		apply = b.launchApply(intern, "3")
		b.awaitMigration()
		apply.interrupt()
		b.expectExit(apply, exitCanceled, "not updated: web, worker")

		b.pass(2 * blogMigration)
		b.expectVersion("2")
	})
}

func TestRestrictedUserGainsNoRights(t *testing.T) {
	inBlog(t, func(b *blog) {
		before := b.containers(shopServices...)
		worker := b.manage("get", "deployment/worker", "-o", "yaml")
		submit := func(user shopUser, req *skeinv1.SubmitReleaseRequest, manifest string) string {
			client := (&Cluster{net: b.net, admin: user.token}).newClient(1, b.machines[0])
			defer client.close()
			req.Id = "1"
			req.Apply = &skeinv1.ApplyRequest{Namespace: blogName, Manifest: []byte(manifest)}
			_, err := client.SubmitRelease(b.ctx, req)
			return errorText(err)
		}
		const denied = "permission denied"
		b.expectText(submit(b.addUser("viewer", "view"), &skeinv1.SubmitReleaseRequest{}, worker), denied)

		intern := b.addRestrictedUser(shopDB, shopWeb)
		b.expectExit(b.launchApply(intern, "2"), exitDenied, "worker")

		// An edit of a single file stops the services that mount it.
		flags := b.checkOut(intern, "1")
		b.writeFile("intern/worker.conf", "edited")
		b.expectExit(b.launch(intern, append([]string{"apply"}, flags...)...), exitDenied, "worker")

		web := b.manage("get", "deployment/web", "-o", "yaml")
		removal := []*skeinv1.ObjectRef{{Kind: "deployment", Namespace: blogName, Name: shopWorker}}
		b.expectText(submit(intern, &skeinv1.SubmitReleaseRequest{Remove: removal}, web), denied)
		b.expectText(submit(intern, &skeinv1.SubmitReleaseRequest{Trial: &skeinv1.TrialOptions{}}, web), denied)

		// This request drops the worker's dependencies, but changes no object.
		if failure := submit(intern, &skeinv1.SubmitReleaseRequest{}, web+"\n---\n"+worker); strings.Contains(failure, denied) {
			b.test.Errorf("an unchanged apply has failed: %s", failure)
		}

		b.expectUntouched(before)
		b.expectReleases(1)
	})
}

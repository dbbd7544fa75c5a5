//go:build long

package agenttest

import (
	"strings"
	"testing"
	"time"
)

const blogDaemon = `{apiVersion: apps/v1, kind: DaemonSet, metadata: {name: probe}, spec: {minReadySeconds: 5, selector: {matchLabels: {app: probe}},
  template: {metadata: {labels: {app: probe}}, spec: {containers: [{name: probe, image: "registry.test/db:1", env: [{name: COLOR, value: green}]}]}}}}`

// expectRunning checks the number of a workload's containers, a part of their descriptions, and the post.
func (b *blog) expectRunning(name string, count int, part string) {
	b.test.Helper()
	b.pass(5 * time.Second)
	all := b.containers(name)
	if len(all) != count || strings.Count(strings.Join(all, ""), part) != count {
		b.test.Errorf("%s has the containers %q, want %d with %s", name, all, count, part)
	}
	b.expectStored("db", "hello")
}

func TestHintsToUndoARolloutKeepTheirMeaning(t *testing.T) {
	t.Parallel()
	for intro, rollOut := range map[string]func(*blog) string{
		"roll back with": func(b *blog) string {
			b.disableRollbackOfWeb()
			return b.refused(exitPending, "set", "env", "deploy/web", "COLOR=red"+flawMark+shopWeb)
		},
		"to revert a finished rollout": func(b *blog) string {
			b.manage("set", "env", "deploy/web", "COLOR=red")
			return b.refused(exitFailed, "rollout", "abort", "deploy/web")
		},
	} {
		t.Run(intro, func(t *testing.T) {
			inBlog(t, func(b *blog) {
				b.pass(afterRelease)
				output := rollOut(b)
				b.manage("set", "env", "deploy/web", "COLOR=green")
				b.manage("set", "env", "deploy/web", "COLOR=blue")

				b.paste(output, intro)
				b.expectColor("1")
				b.expectExit(b.launchLine(b.suggested(output, intro)), exitFailed, "nothing was changed")
				b.expectColor("1")
			})
		})
	}
}

func TestHintUndoesTheUpdateOfADaemonSet(t *testing.T) {
	inBlogOn(t, threeNodes, func(b *blog) {
		b.manage("apply", "-f", b.writeFile("probe.yaml", blogDaemon))
		b.await("the mirrors are in sync", b.mirrorsInSync)
		b.manage("set", "env", "ds/probe", "COLOR=red", "--no-wait")
		b.pass(2 * time.Second)

		var updated *Machine
		for _, i := range b.runningIn(blogName) {
			if i.version["COLOR"] == "red" {
				updated = i.machine
			}
		}
		b.cutPower(updated)

		b.followHint("The update is stuck", "explain", "ds/probe")
		b.Start(updated)
		b.pass(time.Minute)
		b.expectRunning("probe", 3, "COLOR=green")
	})
}

func TestHintUpdatesAPodOnDelete(t *testing.T) {
	inBlog(t, func(b *blog) {
		b.applyQueue()
		b.store("data-queue-0", "first")
		b.manage("patch", "sts/queue", "-p", `{"spec": {"updateStrategy": {"type": "OnDelete", "rollingUpdate": null}}}`)
		b.manage("set", "env", "sts/queue", "COLOR=red", "--no-wait")

		b.pasteFilled(b.awaitOutput("to update a Pod", "rollout", "status", "sts/queue"), "hint:", "POD", "queue-0")
		b.expectRunning("queue", 1, "COLOR=red")
		b.expectStored("data-queue-0", "first")
	})
}

func TestHintsOfRolloutStatus(t *testing.T) {
	inBlog(t, func(b *blog) {
		status := []string{"rollout", "status", "deploy/web"}
		b.pass(afterRelease)
		b.manage("patch", "deploy/web", "--no-wait", "-p",
			`{"spec": {"template": {"spec": {"containers": [{"name": "web", "envFrom": [{"secretRef": {"name": "missing"}}]}]}}}}`)
		b.followHint("once the missing object exists", status...)
		b.manage("rollout", "status", "deploy/web", "-w")
		b.expectColor("1")

		b.disableRollbackOfWeb()
		b.refused(exitPending, "set", "env", "deploy/web", "COLOR=red"+flawMark+shopWeb)
		b.followHint("to see why, or", status...)
		b.expectColor("1")
	})
}

func TestHintsOfTheStatusOfAHeldRollout(t *testing.T) {
	t.Parallel()
	for name, status := range map[string]func(*blog) string{
		"once":    func(b *blog) string { return b.manage("rollout", "status", "deploy/web") },
		"waiting": func(b *blog) string { return b.refused(exitPending, "rollout", "status", "deploy/web", "-w") },
	} {
		t.Run(name, func(t *testing.T) {
			inBlog(t, func(b *blog) {
				b.manage("rollout", "pause", "deploy/web")
				b.manage("set", "env", "deploy/web", "COLOR=red")
				b.paste(status(b), "hint:")
				b.expectColor("red")

				b.manage("scale", "deploy/web", "--replicas", "2")
				b.manage("annotate", "deploy/web", "skein.dev/canary=1")
				b.manage("set", "env", "deploy/web", "COLOR=green")
				b.paste(status(b), ", or")
				b.expectColor("red")

				b.manage("set", "env", "deploy/web", "COLOR=blue")
				first, _, _ := strings.Cut(status(b), ", or")
				b.paste(first, "hint:")
				b.expectColor("blue")
			})
		})
	}
}

func TestHintLeavesAStuckUndo(t *testing.T) {
	inBlog(t, func(b *blog) {
		b.override = `services: {web: {ports: ["8080:8000"]}}`
		b.deploy("1")
		b.override = ""
		b.mu.Lock()
		b.nextSaveTime = 5 * time.Second
		b.mu.Unlock()
		b.manage("delete", "pods", "-l", "app=db")
		b.expectExit(b.launchApply(b.owner, "2", "--prune"), 0)
		b.store("db", "newer")

		// While the database stops, another Service takes the port of the earlier release.
		b.manage("rollout", "undo", "--data", "--yes", "--no-wait")
		b.run(b.owner, "apply", "-f", b.writeFile("rival.yaml",
			`{apiVersion: v1, kind: Service, metadata: {name: rival}, spec: {type: LoadBalancer, selector: {app: rival}, ports: [{port: 8080}]}}`))

		const intro = "to return to the newer code and data instead"
		b.paste(b.awaitOutput(intro, "status"), intro, "--yes")
		b.expectVersion("2")
		b.expectStored("db", "newer")
	})
}

//go:build long

package agenttest

import (
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/object/core"
)

const (
	blogJob = `{apiVersion: batch/v1, kind: Job, metadata: {name: report}, spec: {template: {spec: {
  restartPolicy: Never, containers: [{name: report, image: "registry.test/db:1"}]}}}}`
	blogBlockedTask = `{apiVersion: batch/v1, kind: CronJob, metadata: {name: report}, spec: {
  schedule: "* * * * *", concurrencyPolicy: Forbid, jobTemplate: {spec: {template: {spec: {
    restartPolicy: Never, containers: [{name: report, image: "registry.test/db:1", envFrom: [{secretRef: {name: missing}}]}]}}}}}}`
	blogLonePod  = `{apiVersion: v1, kind: Pod, metadata: {name: lone}, spec: {containers: [{name: lone, image: "registry.test/db:1"}]}}`
	blogCacheSet = `{apiVersion: apps/v1, kind: StatefulSet, metadata: {name: cache}, spec: {replicas: 2, selector: {matchLabels: {app: cache}},
  template: {metadata: {labels: {app: cache}}, spec: {containers: [{name: cache, image: "registry.test/db:1"}]}}}}`
)

// pasteFilled is paste for a command with placeholders. Each is followed by its value.
func (b *blog) pasteFilled(output, intro string, placeholders ...string) string {
	b.test.Helper()
	return b.paste(strings.NewReplacer(placeholders...).Replace(b.suggested(output, intro)), "")
}

// fieldOf returns the value at a JSONPath of an object.
func (b *blog) fieldOf(name, path string) string {
	output := b.manage("get", name, "-o", "jsonpath={"+path+"}")
	return output[strings.LastIndex(output, "\n")+1:] // a warning may precede it
}

func TestHintsFreeTheNameOfAJob(t *testing.T) {
	inBlog(t, func(b *blog) {
		before := b.containers(shopServices...)
		file := b.writeFile("job.yaml", blogJob)
		b.run(b.owner, "apply", "-f", file) // a namesake in another namespace
		b.manage("apply", "-f", file)

		b.writeFile("job.yaml", strings.Replace(blogJob, "db:1", "app:1", 1))
		b.followHint("hint:", "apply", "-f", file)
		b.manage("apply", "-f", file)

		run := []string{"run", "report", "--image", "registry.test/db:1", "--once"}
		b.followHint("already exists", run...)
		b.manage(run...)

		b.followHint("is not being deleted", "wait", "job/report", "--for", "delete", "--timeout", "2s")
		b.refused(exitFailed, "get", "job/report")
		b.run(b.owner, "get", "job/report")
		b.expectUntouched(before)
	})
}

func TestHintCancelsABlockedRun(t *testing.T) {
	inBlog(t, func(b *blog) {
		before := b.containers(shopServices...)
		b.manage("apply", "-f", b.writeFile("task.yaml", blogBlockedTask))
		time.Sleep(2 * time.Minute)
		blocked := b.fieldOf("cronjob/report", ".status.active[0].name")

		b.followHint("cancel the run", "status")
		time.Sleep(time.Minute)
		if next := b.fieldOf("cronjob/report", ".status.active[0].name"); next == blocked {
			b.test.Errorf("the run %s is still active", blocked)
		}
		b.expectUntouched(before)
	})
}

func TestHintFreesTheNameOfAnAutoscaler(t *testing.T) {
	inBlog(t, func(b *blog) {
		b.manage("patch", "deploy/web", "-p", `{"spec": {"template": {"spec": {"containers": [{"name": "web", "resources": {"requests": {"cpu": "100m"}}}]}}}}`)
		autoscale := []string{"autoscale", "deploy/web", "--min", "2", "--max", "3"}
		b.manage(autoscale...)
		b.pass(30 * time.Second)
		before := b.containers(shopServices...)

		b.followHint("existing autoscaler, or", autoscale...)
		b.expectUntouched(before)
		b.manage(autoscale...)
	})
}

func TestHintDeletesTheSecretOfADeletedPool(t *testing.T) {
	inBlog(t, func(b *blog) {
		token := b.writeFile("token", "secret")
		create := func(name, address string) *command {
			return b.launch(b.owner, "create", "addresspool", name, "--addresses", address, "--provider", "program", "--token-file", token)
		}
		b.expectExit(create("public", "203.0.113.7"), 0)
		b.expectExit(create("other", "203.0.113.8"), 0)
		b.run(b.owner, "delete", "addresspool/public")

		b.paste(b.expectExit(create("public", "203.0.113.7"), exitFailed), "unless another pool uses it")
		b.expectExit(create("public", "203.0.113.7"), 0)
		b.run(b.owner, "get", "secret/addresspool-other", "-n", "skein-system")
	})
}

func TestHintDeletesAPreview(t *testing.T) {
	inBlog(t, func(b *blog) {
		const name = blogName + "-review"
		before := b.containers(shopServices...)
		b.expectExit(b.launchAs(b.owner, name, "--data-from", blogName), 0)

		refusal := b.finish(b.launchAs(b.owner, name, "--data-from", blogName, "--ttl", "0")).output
		b.pasteFilled(refusal, "to delete a preview", "PREVIEW", name)
		b.refused(exitFailed, "get", "namespace/"+name)
		b.expectUntouched(before)
	})
}

func TestHintDeletesAPodBeforeADrain(t *testing.T) {
	inBlogOn(t, threeNodes, func(b *blog) {
		b.manage("apply", "-f", b.writeFile("lone.yaml", blogLonePod))
		b.await("the mirrors are in sync", b.mirrorsInSync)
		before := b.containers(shopServices...)
		node := b.fieldOf("pod/lone", ".spec.nodeName")

		b.paste(b.refused(exitUnsafe, "node", "drain", node), "delete it first")
		b.expectUntouched(before)
		b.manage("node", "drain", node)
	})
}

func TestHintRemovesADeletedPodFromALostNode(t *testing.T) {
	inBlogOn(t, threeNodes, func(b *blog) {
		b.manage("apply", "-f", b.writeFile("probe.yaml", blogDaemon))
		b.await("the mirrors are in sync", b.mirrorsInSync)
		pod := "pod/" + b.manage("get", "pods", "-l", "app=probe", "-o", "jsonpath={.items[0].metadata.name}")
		b.cutPower(b.machine(b.fieldOf(pod, ".spec.nodeName")))
		b.pass(15 * time.Second)
		b.manage("delete", pod, "--no-wait")

		b.followHint("when the node returns", "explain", pod)
		b.refused(exitFailed, "get", pod)
		b.expectStored("db", "hello")
	})
}

func TestHintsRecreateThePodsOfAStatefulSet(t *testing.T) {
	inBlogOn(t, threeNodes, func(b *blog) {
		b.await("the mirrors are in sync", b.mirrorsInSync)
		before := b.containers(shopServices...)
		b.manage("node", "cordon", b.machines[0].Name, b.machines[1].Name)
		b.manage("apply", "-f", b.writeFile("cache.yaml", blogCacheSet))
		b.manage("node", "uncordon", b.machines[0].Name, b.machines[1].Name)

		b.paste(b.awaitStatus("to restart one"), "to restart one")
		b.expectRunning("cache", 2, "db:1")
		if node := b.fieldOf("pod/cache-0", ".spec.nodeName"); node == b.fieldOf("pod/cache-1", ".spec.nodeName") {
			b.test.Errorf("both Pods are on %s", node)
		}

		b.paste(b.manage("annotate", "namespace/"+blogName, core.AnnotationExclusive+"=true"), "starting with")
		b.expectRunning("cache", 2, "db:1")
		b.expectText(b.fieldOf("pod/cache-0", ".metadata.annotations"), core.AnnotationExclusive)
		b.expectUntouched(before)
	})
}

func TestHintsForTheCommandsOfOtherTools(t *testing.T) {
	inBlog(t, func(b *blog) {
		follow := func(command, intro string, placeholders ...string) {
			b.test.Helper()
			refusal := b.awaitOutput(intro, strings.Fields(command)...)
			b.pasteFilled(refusal, intro, placeholders...)
		}

		b.manage("set", "env", "deploy/web", "COLOR=red")
		follow("job revert", "hint:", "NAME", "web")
		b.expectColor("1")
		follow("stop", "hint:", "NAME", "web")
		b.expectRunning(shopWeb, 0, "COLOR=1")
		follow("start", "services, or", "NAME", "web")
		b.expectRunning(shopWeb, 1, "COLOR=1")

		b.manage("apply", "-f", b.writeFile("lone.yaml", blogLonePod))
		follow("alloc stop", "hint:", "NAME", "lone")
		b.refused(exitFailed, "get", "pod/lone")

		job := b.writeFile("job.yaml", blogJob)
		b.manage("apply", "-f", job)
		follow("replace", "rerun a Job", "FILE", job)
		if got := b.starts(shopReport); got != 2 {
			b.test.Errorf("the Job ran %d times, want twice", got)
		}

		b.store("uploads", "photo")
		follow("job stop", "hint:", "NAME", "worker")
		b.expectRunning(shopWorker, 0, "COLOR=1")
		b.expectStored("uploads", "photo")

		b.manage("delete", "pvc/uploads")
		follow("volume prune", "that data, or", "NAME", "uploads")
		b.refused(exitFailed, "volume", "undelete", "uploads")

		b.expectExit(b.launchAs(b.owner, "staging"), 0)
		b.paste(b.finish(b.launch(b.owner, "compose", "down", "-p", "staging")).output, "hint:")
		if left := b.runningIn("staging"); len(left) > 0 {
			b.test.Errorf("staging still runs %s", left)
		}
		b.expectRunning(shopDB, 1, "db:1")

		follow("compose down", "hint:")
		b.expectRunning(shopDB, 0, "db:1")
	})
}

package agenttest

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/object"
)

const blogQueue = `{apiVersion: apps/v1, kind: StatefulSet, metadata: {name: queue}, spec: {
  selector: {matchLabels: {app: queue}},
  template: {metadata: {labels: {app: queue}}, spec: {
    containers: [{name: queue, image: "registry.test/db:1", volumeMounts: [{name: data, mountPath: /data}]}]}},
  volumeClaimTemplates: [{metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 64Mi}}}}]}}`

func (b *blog) applyQueue() string {
	return b.manage("apply", "-f", b.writeFile("queue.yaml", blogQueue))
}

func TestHintsOfADeletedStatefulSet(t *testing.T) {
	skipUnlessLong(t)
	inBlog(t, func(b *blog) {
		b.applyQueue()
		b.store("data-queue-0", "first")
		b.manage("patch", "sts/queue", "-p", `{"spec": {"persistentVolumeClaimRetentionPolicy": {"whenDeleted": "Delete"}}}`)
		output := b.manage("delete", "sts/queue")
		b.pass(2 * time.Second)
		b.paste(output, "recover it")
		b.expectStored("data-queue-0", "first")

		warning := b.applyQueue()
		b.paste(warning, "to start empty")
		b.paste(warning, `" and `)
		b.applyQueue()
		b.expectStored("data-queue-0", "")
		b.expectPost()
	})
}

func TestHintOfARestoreWithANewerMember(t *testing.T) {
	skipUnlessLong(t)
	inBlog(t, func(b *blog) {
		b.applyQueue()
		b.store("data-queue-0", "older")
		create, restore := b.backupCommands()
		b.manage(create...)
		b.manage("scale", "sts/queue", "--replicas", "2")
		b.store("data-queue-0", "newer")
		b.store("data-queue-1", "newer")

		removal := b.paste(b.manage(restore...), "before you scale up")
		b.expectStored("data-queue-0", "older")
		b.pass(time.Second)
		b.paste(removal, "recover it")
		b.expectStored("data-queue-1", "newer")
	})
}

func TestHintOfARestoreThatLacksAMember(t *testing.T) {
	skipUnlessLong(t)
	inBlog(t, func(b *blog) {
		b.applyQueue()
		b.store("data-queue-0", "older")
		b.manage("patch", "sts/queue", "--no-wait", "-p", `{"spec": {"replicas": 2, "minReadySeconds": 3600}}`)
		create, restore := b.backupCommands()
		b.manage(create...)
		b.manage("patch", "sts/queue", "-p", `{"spec": {"minReadySeconds": 0}}`)
		b.store("data-queue-0", "newer")
		b.store("data-queue-1", "newer")

		refusal := b.awaitOutput("could overwrite the restored data", restore...)
		b.paste(refusal, "hint:")
		b.paste(refusal, `" and `)
		b.manage(append(restore, "--no-wait")...)
		b.expectStored("data-queue-0", "older")
	})
}

func TestHintOfAFullDiskSparesTheNewClaim(t *testing.T) {
	skipUnlessLong(t)
	inBlog(t, func(b *blog) {
		old := b.volumeOf("db")
		b.manage("scale", "deploy/db", "--replicas", "0")
		b.manage("volume", "rm", "db")
		b.deploy("1")
		b.store("db", "newer")
		b.mirrors.imageBytes.Store(&map[string]int64{old: mirrorDiskSize / 2})
		b.mirrors.diskUsed.Store(mirrorDiskSize / 100 * 87)

		b.paste(b.awaitStatus("is permanent"), "free up space with")
		time.Sleep(2 * time.Minute) // a periodic measurement confirms the deletion
		b.awaitOutput("not found", "get", "pv/"+old)
		b.expectStored("db", "newer")
	})
}

// awaitStatus returns the status of the whole cluster, once it contains text.
func (b *blog) awaitStatus(text string) (status string) {
	b.await("the status contains "+text, func() string {
		status = b.finish(b.launch(b.owner, "status")).output
		if !strings.Contains(status, text) {
			return "it is " + status
		}
		return ""
	})
	b.test.Log(status)
	return status
}

// loseCurrentCopy cuts the power of the database's node while no other copy is in sync.
func (b *blog) loseCurrentCopy() *Machine {
	b.await("the mirrors are in sync", b.mirrorsInSync)
	record := object.MirrorOf(b.stores.latest(), b.volumeOf("db")).Record
	primary := b.machine(record.PrimaryNode())
	var mirror *Machine
	for _, m := range b.machines {
		switch {
		case m == primary:
		case record.On(m.Name).InSync:
			mirror = m
		default:
			b.run(b.owner, "node", "cordon", m.Name)
		}
	}

	b.cutPower(mirror)
	b.pass(20 * time.Second)
	b.cutPower(primary)
	b.Start(mirror)
	b.pass(40 * time.Second)
	return primary
}

func TestHintsLeadFromNodeRemovalToAForcedFailover(t *testing.T) {
	skipUnlessLong(t)
	inBlogOn(t, threeNodes, func(b *blog) {
		lost := b.loseCurrentCopy()
		refusal := b.refused(exitUnsafe, "node", "rm", lost.Name)
		preview := b.expectExit(b.launchLine(b.suggested(refusal, "discard the data permanently")), exitFailed, "are lost")
		b.paste(preview, "hint:")
		b.manage("rollout", "status", "deploy/db")
		b.expectStored("db", "hello")
	})
}

func TestHintsReplaceAPodOnALostNode(t *testing.T) {
	skipUnlessLong(t)
	t.Parallel()
	const manifest = `{apiVersion: apps/v1, kind: StatefulSet, metadata: {name: queue}, spec: {selector: {matchLabels: {app: queue}},
  template: {metadata: {labels: {app: queue}}, spec: {containers: [{name: queue, image: "registry.test/db:1"}]}}}}`

	for name, intro := range map[string]string{"delete": "if the host is off, run", "taint": "node, or", "remove": "if it will stay off"} {
		t.Run(name, func(t *testing.T) {
			inBlogOn(t, threeNodes, func(b *blog) {
				b.manage("apply", "-f", b.writeFile("queue.yaml", manifest))
				b.await("the mirrors are in sync", b.mirrorsInSync)
				b.cutPower(b.machine(b.manage("get", "pod/queue-0", "-o", "jsonpath={.spec.nodeName}")))
				b.pass(30 * time.Second)

				b.followHint(intro, "explain", "pod/queue-0")
				b.pass(10 * time.Second)
				if !slices.ContainsFunc(b.runningIn(blogName), isOf("queue")) {
					b.test.Error("the Pod was not replaced")
				}
				b.expectVersion("1")
				b.expectStored("db", "hello")
			})
		})
	}
}

func TestHintUndoesTheUpdateOfAStatefulSet(t *testing.T) {
	skipUnlessLong(t)
	inBlog(t, func(b *blog) {
		b.applyQueue()
		b.store("data-queue-0", "first")
		b.manage("scale", "sts/queue", "--replicas", "2")
		b.store("data-queue-1", "second")
		b.crashWhenBroken()
		b.manage("set", "env", "sts/queue", "COLOR=red"+flawMark+"queue", "--no-wait")

		b.followHint("Apply a fix", "explain", "sts/queue")
		if got := b.containers("queue"); len(got) != 2 || strings.Contains(got[0]+got[1], flawMark) {
			b.test.Errorf("the queue has the containers %q, want two of the earlier revision", got)
		}
		b.expectStored("data-queue-0", "first")
		b.expectStored("data-queue-1", "second")
	})
}

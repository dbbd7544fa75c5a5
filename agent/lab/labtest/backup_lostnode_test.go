//go:build lab

package labtest

import (
	"fmt"
	"strings"
	"testing"
)

// pinnedClaimApp is a Pod whose volume cannot fail over. Its argument is the Pod's node.
const pinnedClaimApp = `
{apiVersion: v1, kind: Namespace, metadata: {name: pinned}}
---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: notes, namespace: pinned}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 32Mi}}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: notes, namespace: pinned}
spec:
  strategy: {type: Recreate}
  selector: {matchLabels: {app: notes}}
  template:
    metadata: {labels: {app: notes}}
    spec:
      nodeSelector: {kubernetes.io/hostname: %s}
      containers: [{name: main, image: "busybox:1", volumeMounts: [{name: notes, mountPath: /notes}]}]
      volumes: [{name: notes, persistentVolumeClaim: {claimName: notes}}]
`

func TestBackupWithLostNodeSavesTheRest(t *testing.T) {
	b := startBackupLab(t, "")

	victim := b.other(b.readyPod("files").Spec.NodeName, b.awaitCluster())
	b.apply(fmt.Sprintf(pinnedClaimApp, victim))
	complete := b.backUp()
	b.change()
	b.killUnpredicted("the test is about the backup", victim)
	b.awaitNode(dataTimeout, victim, "Unknown NodeLost")

	got := b.try(b.createArgs()...)
	id := strings.TrimSpace(got.out)
	if got.code != 1 || id == "" {
		t.Fatalf("backup create: exit code %d, want 1 and an ID\n%s%s", got.code, got.out, got.err)
	}
	b.saved[id] = b.describeFiles("default")
	contains(b.lab, "create", got.err, "is incomplete: it lacks pinned/notes\n", "on node "+victim+", which is lost",
		"the last good copy of pinned/notes is in backup "+complete)
	contains(b.lab, "ls", b.skein("backup", "ls", b.destination), "incomplete: lacks 1 volume")

	b.shell("default", "touch /data/newer /logs/newer")
	restored := b.try(b.restoreArgs(id, "-n", "default", "--replace")...)
	t.Logf("restore: exit code %d\n%s%s", restored.code, restored.out, restored.err)
	b.checkFiles("default", id)
}

func TestBackupWaitsForMirroredFailover(t *testing.T) {
	b := startBackupLab(t, "storageClassName: mirrored,")
	b.change()
	b.shell("default", "sync")
	want := b.describeFiles("default")
	b.mirrored("data").awaitInSync()
	b.mirrored("logs").awaitInSync()

	b.killUnpredicted("the backup must start before the failover", b.readyPod("files").Spec.NodeName)
	id := strings.TrimSpace(b.skein(b.createArgs()...))
	b.saved[id] = want

	b.lab.lab("heal")
	b.awaitCluster()
	b.await(dataTimeout, "the Pod to run", func() string { return b.try("exec", "deploy/files", "--", "busybox", "true").failure() })
	b.restore(id)
}

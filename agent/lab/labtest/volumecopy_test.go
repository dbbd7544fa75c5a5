//go:build lab

package labtest

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
)

const withClaim = `
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 100Mi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: writer}
spec:
  terminationGracePeriodSeconds: 1
  containers:
  - name: main
    image: "skein/demo:v1"
    args: [sleep]
    volumeMounts: [{name: data, mountPath: /data}]
  volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
`

// volumePlacement returns the name of the only volume, its owner, and the node that holds its
// replica.
func (l *lab) volumePlacement() (volume, owner, replicaNode string) {
	l.Helper()
	var list struct{ Items []corev1.PersistentVolume }
	l.object(&list, "pv")
	row := regexp.MustCompile(` (n\d+): `).FindStringSubmatch(l.skein("volume", "ls"))
	if len(list.Items) != 1 || row == nil {
		l.Fatalf("want one volume with a replica, got %s", l.skein("volume", "ls"))
	}
	return list.Items[0].Name, l.pod("writer").Spec.NodeName, row[1]
}

// tree reads all files under a subdirectory of a node's persistent volume directory.
func (l *lab) tree(node string, parts ...string) map[string]string {
	l.Helper()
	dir := filepath.Join(append([]string{l.dir, node, "data", "persistent"}, parts...)...)
	out := map[string]string{}
	if err := filepath.WalkDir(dir, func(path string, e os.DirEntry, err error) error {
		if err != nil || !e.Type().IsRegular() {
			return err
		}
		body, err := os.ReadFile(path)
		out[strings.TrimPrefix(path, dir)] = string(body)
		return err
	}); err != nil {
		l.Fatal(err)
	}
	return out
}

func TestVolumeIsReplicated(t *testing.T) {
	l := startLab(t, 3)
	l.apply(withClaim)
	volume, owner, replicaNode := l.volumePlacement()
	checkReplica := func(when string) {
		t.Helper()
		contains(l, when, l.skein("volume", "copy", "data"), "copied to "+replicaNode)
		want, got := l.tree(owner, volume, "data"), l.tree(replicaNode, ".copies", volume, "data")
		if len(want) == 0 || len(want) != len(got) {
			t.Fatalf("%s the volume has %d files and its replica has %d", when, len(want), len(got))
		}
		for name, body := range want {
			if got[name] != body {
				t.Errorf("%s %s (%d bytes) differs in the replica", when, name, len(body))
			}
		}
	}
	write := func(name string) {
		t.Helper()
		if r := l.copyIn("writer", "/data/"+name, 1<<20+len(name)); r.code != 0 {
			t.Fatal(r.err)
		}
	}
	write("first")
	checkReplica("at first")

	write("second")
	l.killAgent(owner)
	checkReplica("after the owner's agent was killed")

	l.lab("kill", replicaNode)
	if r := l.try("volume", "copy", "data"); r.code != 1 || !strings.Contains(r.err, "cannot replicate to "+replicaNode) {
		t.Errorf("volume copy while the replica's node is down: got exit code %d, want 1 and an error that names the node: %s", r.code, r.err)
	}
	l.lab("heal")
	l.awaitNode(recoveryTimeout, replicaNode, "True AgentReady")
	write("fourth")
	l.await(20*time.Second, "replication to resume", func() string { return l.try("volume", "copy", "data").err })
	checkReplica("after the replica's node was down")
}

//go:build lab

package labtest

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/internal/mirrorstate"
	"github.com/skein-dev/skein/runtime/volume/mirror"
)

// mirrorTimeout is how long a mirrored volume may take to recover on a busy host.
const mirrorTimeout = 2 * time.Minute

var threeNodes = []string{"n1", "n2", "n3"}

func mirroredClaim(claim, size string) string {
	return fmt.Sprintf(`
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: %s}
spec: {storageClassName: mirrored, accessModes: [ReadWriteOnce], resources: {requests: {storage: %s}}}
---`, claim, size)
}

// A mirrored volume of a lab. Its methods read the nodes' disks, so they need no leader.
type mirrored struct {
	*lab
	claim, id string
}

func (l *lab) mirrored(claim string) mirrored {
	l.Helper()
	var c corev1.PersistentVolumeClaim
	l.object(&c, "pvc", claim)
	return mirrored{l, claim, c.Spec.VolumeName}
}

func (v mirrored) copyDir(node string) string {
	return filepath.Join(v.dataDir(node), "persistent", ".mirrors", v.id)
}

func (v mirrored) image(node string) string { return filepath.Join(v.copyDir(node), mirror.ImageFile) }

// record returns the newest record that one of the nodes has stored.
func (v mirrored) record(nodes ...string) (newest mirrorstate.Record) {
	for _, node := range nodes {
		if meta, err := mirror.ReadMeta(mirror.Dir(v.copyDir(node))); err == nil && meta.Record.After(newest) {
			newest = meta.Record
		}
	}
	return newest
}

// awaitInSync waits until the volume is served and has two copies, both in sync.
func (v mirrored) awaitInSync() (primary, secondary string) {
	v.Helper()
	v.await(mirrorTimeout, "the copies of "+v.claim+" to be in sync", func() string {
		r := v.record(threeNodes...)
		if len(r.Members) != 2 || len(r.InSync()) != 2 || r.Term == "" || !r.Formatted {
			return fmt.Sprintf("%+v", r)
		}
		for _, m := range r.Members {
			if meta, err := mirror.ReadMeta(mirror.Dir(v.copyDir(m.Node))); err != nil || meta.Blank || r.After(meta.Record) {
				return fmt.Sprintf("%s has %+v (%v)", m.Node, meta, err)
			}
			if m.Image != r.Primary {
				secondary = m.Node
			}
		}
		primary = r.PrimaryNode()
		return ""
	})
	return primary, secondary
}

// checkCopies checks that both images are equal and hold an intact file system. The volume must be
// nearly idle. It stays mounted, so the check first replays the journal on a copy of the image.
func (v mirrored) checkCopies() {
	v.Helper()
	var content []byte
	v.await(mirrorTimeout, "the copies of "+v.claim+" to be equal", func() string {
		primary, secondary := v.awaitInSync()
		var err error
		content, err = os.ReadFile(v.image(primary))
		v.check(err)
		other, err := os.ReadFile(v.image(secondary))
		v.check(err)
		if !bytes.Equal(content, other) {
			time.Sleep(time.Second) // the comparison is expensive
			return "the images on " + primary + " and " + secondary + " differ"
		}
		return ""
	})
	path := filepath.Join(v.TempDir(), "image")
	v.check(os.WriteFile(path, content, 0o600))
	defer os.Remove(path)
	if got := v.do(exec.Command("e2fsck", "-p", "-E", "journal_only", path)); got.code > 1 {
		v.Fatalf("replay the journal of %s: exit code %d\n%s%s", v.claim, got.code, got.out, got.err)
	}
	if got := v.do(exec.Command("e2fsck", "-fn", path)); got.code != 0 {
		v.Fatalf("e2fsck -fn on %s: exit code %d\n%s%s", v.claim, got.code, got.out, got.err)
	}
}

// readyPod waits until exactly one Pod of an application is ready, on a node other than those in
// except, and returns it.
func (l *lab) readyPod(app string, except ...string) (pod *corev1.Pod) {
	l.Helper()
	l.await(mirrorTimeout, "a Pod of "+app+" to be ready", func() string {
		var list corev1.PodList
		got := l.try("get", "pods", "-l", "app="+app, "-o", "json")
		if json.Unmarshal([]byte(got.out), &list) != nil {
			return got.err + "."
		}
		ready := slices.DeleteFunc(list.Items, func(p corev1.Pod) bool { return !isReady(&p) || slices.Contains(except, p.Spec.NodeName) })
		if len(ready) != 1 {
			return fmt.Sprintf("%d are ready", len(ready))
		}
		pod = &ready[0]
		return ""
	})
	return pod
}

// awaitCluster waits until all nodes are ready and vote, and returns the leader.
func (l *lab) awaitCluster() (leader string) {
	l.Helper()
	l.await(mirrorTimeout, "three ready voters and a leader", func() string {
		var list corev1.NodeList
		got := l.try("get", "nodes", "-o", "json")
		if json.Unmarshal([]byte(got.out), &list) != nil || got.err != "" || len(list.Items) != len(threeNodes) {
			return got.err + "."
		}
		leader = ""
		for _, n := range list.Items {
			if readiness(n) != "True AgentReady" || n.Labels["skein.dev/voter"] != "true" {
				return n.Name + " is " + readiness(n)
			}
			if n.Labels["skein.dev/leader"] == "true" {
				leader = n.Name
			}
		}
		if leader == "" {
			return "there is no leader"
		}
		return ""
	})
	return leader
}

// dropPackets silently drops the packets from one node to another, but not those in the other
// direction, until undo is called.
func (l *lab) dropPackets(from, to string) (undo func()) {
	l.Helper()
	addr := strings.Fields(l.ip(to, "-4", "-brief", "addr", "show", "dev", "eth0"))[2]
	addr, _, _ = strings.Cut(addr, "/")
	l.ip(from, "neigh", "replace", addr, "lladdr", "02:00:00:00:00:ff", "nud", "permanent", "dev", "eth0")
	return func() { l.ip(from, "neigh", "del", addr, "dev", "eth0") }
}

// ip runs ip(8) on a node.
func (l *lab) ip(node string, args ...string) string {
	l.Helper()
	got := l.do(l.command("skeind", append([]string{"lab", "exec", "--name", name, node, "--", "ip"}, args...)...))
	if got.code != 0 {
		l.Fatalf("ip %v on %s: %s", args, node, got.failure())
	}
	return got.out
}

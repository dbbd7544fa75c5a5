//go:build lab

package labtest

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/internal/storage/mirrorstate"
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

// claimWithoutClass is like mirroredClaim, for a claim that gets the cluster's default.
func claimWithoutClass(claim, size string) string {
	return fmt.Sprintf(`
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: %s}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: %s}}}
---`, claim, size)
}

// turnOnMirrorDefault gives a lab the default of "skein cluster up".
func (l *lab) turnOnMirrorDefault() {
	l.Helper()
	l.awaitCluster()
	l.skein("volume", "mirror", "--default")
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

// expectThin waits until the volume is in sync, and checks that it is thin.
func (v mirrored) expectThin() {
	v.Helper()
	v.awaitInSync()
	if r := v.record(threeNodes...); !r.Thin {
		v.Fatalf("%s is not thin: %+v", v.claim, r)
	}
}

// A sparseImage is the content of an image, which can be as large as a node's disk.
type sparseImage struct {
	size   int64
	chunks map[int64][]byte // by offset; without those that contain only zeros
}

const sparseChunkSize = 64 << 10

func readSparseImage(path string) (sparseImage, error) {
	f, err := os.Open(path)
	if err != nil {
		return sparseImage{}, err
	}
	defer f.Close()

	image := sparseImage{chunks: map[int64][]byte{}}
	image.size, err = f.Seek(0, io.SeekEnd)
	if err != nil {
		return sparseImage{}, err
	}

	buffer := make([]byte, sparseChunkSize)
	zeros := make([]byte, sparseChunkSize)
	for offset := int64(0); offset < image.size; offset += sparseChunkSize {
		offset, err = f.Seek(offset, unix.SEEK_DATA)
		if errors.Is(err, unix.ENXIO) { // the rest is a hole
			break
		}
		if err != nil {
			return sparseImage{}, err
		}
		offset -= offset % sparseChunkSize

		n, err := f.ReadAt(buffer, offset)
		if err != nil && !errors.Is(err, io.EOF) {
			return sparseImage{}, err
		}
		if !bytes.Equal(buffer[:n], zeros[:n]) {
			image.chunks[offset] = bytes.Clone(buffer[:n])
		}
	}
	return image, nil
}

func (image sparseImage) equal(other sparseImage) bool {
	return image.size == other.size && maps.EqualFunc(image.chunks, other.chunks, bytes.Equal)
}

func (image sparseImage) write(path string) error {
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	defer f.Close()

	for offset, chunk := range image.chunks {
		if _, err := f.WriteAt(chunk, offset); err != nil {
			return err
		}
	}
	return f.Truncate(image.size)
}

// checkCopies checks that both images are equal and hold an intact file system. The volume must be
// nearly idle. It stays mounted, so the check first replays the journal on a copy of the image.
func (v mirrored) checkCopies() {
	v.Helper()
	var content sparseImage
	v.await(mirrorTimeout, "the copies of "+v.claim+" to be equal", func() string {
		primary, secondary := v.awaitInSync()
		var err error
		content, err = readSparseImage(v.image(primary))
		v.check(err)
		other, err := readSparseImage(v.image(secondary))
		v.check(err)
		if !content.equal(other) {
			time.Sleep(time.Second) // the comparison is expensive
			return "the images on " + primary + " and " + secondary + " differ"
		}
		return ""
	})
	path := filepath.Join(v.TempDir(), "image")
	v.check(content.write(path))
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

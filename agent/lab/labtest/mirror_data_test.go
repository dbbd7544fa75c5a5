//go:build lab

package labtest

import (
	"crypto/rand"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	"github.com/skein-dev/skein/runtime/volume/mirror"
)

// A dataLab is a lab in which the writer uses the claim "data".
type dataLab struct {
	*lab
	pod, node string
	metadata  string
}

const dataTimeout = time.Minute

func writerWithClass(class string) string {
	return strings.Replace(writer, "resources: {requests: {storage: 1Gi}}", "resources: {requests: {storage: 128Mi}}"+class, 1)
}

var mirroredWriter = writerWithClass(", storageClassName: mirrored")

// startDataLab runs the writer, and adds files with unusual owners and modes to its volume.
func startDataLab(t *testing.T, nodes int, manifest string, flags ...string) *dataLab {
	t.Helper()
	d := &dataLab{lab: startLab(t, nodes, flags...)}
	d.skein("image", "import", filepath.Join(cmpOr(os.Getenv("SKEIN_IMAGES"), "../../../.cache/images"), "python.tar"))
	d.apply(manifest, "--timeout", "2m")
	d.pod, d.node = d.writerOn("")
	d.python(`
os.mkdir("sub"); open("sub/rows", "wb").write(os.urandom(20 << 20)); os.symlink("sub/rows", "soft"); os.link("sub/rows", "hard")
for p, mode in (".", 0o751), ("sub", 0o2750), ("sub/rows", 0o640): os.chown(p, 70, 71); os.chmod(p, mode)
for p in ".", "sub", "sub/rows": os.fsync(os.open(p, os.O_RDONLY))`)
	d.metadata = d.readMetadata()
	return d
}

func (d *dataLab) python(script string) string {
	d.Helper()
	return d.skein("exec", d.pod, "--", "python3", "-c", "import hashlib, os; os.chdir('/data')\n"+script)
}

func (d *dataLab) readMetadata() string {
	d.Helper()
	return d.python(`
print(sorted(os.listdir()), os.readlink("soft"), os.stat("hard").st_nlink, hashlib.sha256(open("hard", "rb").read()).hexdigest())
for p in ".", "sub", "sub/rows": s = os.stat(p); print(p, oct(s.st_mode), s.st_uid, s.st_gid)`)
}

// findWriter waits for a new writer, and checks the files that do not change and the volume's kind.
func (d *dataLab) findWriter(what string, mirrored bool) {
	d.Helper()
	d.await(dataTimeout, "a new writer after "+what, func() string {
		var list corev1.PodList
		got := d.try("get", "pods", "-l", "app=writer", "-o", "json")
		if json.Unmarshal([]byte(got.out), &list) != nil {
			return got.err + "."
		}
		i := slices.IndexFunc(list.Items, func(p corev1.Pod) bool { return isReady(&p) && p.Name != d.pod })
		if i < 0 {
			return "none is ready"
		}
		d.pod = list.Items[i].Name
		d.node = list.Items[i].Spec.NodeName
		return ""
	})
	if got := d.readMetadata(); got != d.metadata {
		d.Errorf("after %s, the files are\n%swant\n%s", what, got, d.metadata)
	}
	mount := d.python(`print([l for l in open("/proc/mounts") if " /data " in l])`)
	if v := d.volume(); storage.OwnershipOf(v).Mirrored != mirrored || strings.Contains(mount, "/dev/loop") != mirrored {
		d.Fatalf("after %s, the volume has the annotations %v and the mount %s; want it mirrored: %t", what, v.Annotations, mount, mirrored)
	}
}

// restartsOnce checks that action replaces the writer exactly once, and loses none of its lines.
func (d *dataLab) restartsOnce(what string, mirrored bool, action func()) {
	d.Helper()
	writers := func() int {
		return len(strings.Fields(d.python(`print(*{l.split()[1] for l in open("lines") if l.endswith("\n")})`)))
	}
	logs, waitLogs := d.followLogs(d.pod)
	d.await(dataTimeout, "the writer's lines", func() string { return strings.Repeat(".", max(0, 20-len(logs.lines()))) })
	before := writers()
	start := time.Now()
	action()
	d.findWriter(what, mirrored)
	d.Logf("%s took %.1f s", what, time.Since(start).Seconds())
	waitLogs()
	if lost := d.missingLines(d.pod, logs.lines()); len(lost) > 0 {
		d.Errorf("%s lost %d of %d lines; the first is %s", what, len(lost), len(logs.lines()), lost[0])
	}
	d.await(dataTimeout, "one more writer after "+what, func() string {
		if writers() != before+1 {
			return "the number of writers differs"
		}
		return ""
	})
}

func (d *dataLab) volume() *corev1.PersistentVolume {
	d.Helper()
	var claim corev1.PersistentVolumeClaim
	var v corev1.PersistentVolume
	d.object(&claim, "pvc", "data")
	d.object(&v, "pv", claim.Spec.VolumeName)
	return &v
}

// awaitMirror waits until the volume has exactly one mirror, in sync and not on the node except.
func (d *dataLab) awaitMirror(except string) (node string) {
	d.Helper()
	name := d.volume().Name
	d.await(dataTimeout, "a mirror in sync", func() string {
		var r mirrorstate.Record
		dirs, _ := filepath.Glob(filepath.Join(d.dataDir("*"), "persistent", ".mirrors", name))
		for _, dir := range dirs {
			if meta, err := mirror.ReadMeta(mirror.Dir(dir)); err == nil && meta.Record.After(r) {
				r = meta.Record
			}
		}
		if len(r.Members) != 2 || len(r.InSync()) != 2 || r.Term == "" {
			return fmt.Sprintf("%+v", r)
		}
		for _, m := range r.Members {
			if m.Image != r.Primary {
				node = m.Node
			}
		}
		if node == except {
			return "the mirror is on " + node
		}
		return ""
	})
	return node
}

// awaitPaths waits until n paths match a pattern in the volume directory of a node, or of all nodes.
func (d *dataLab) awaitPaths(n int, node, pattern string) {
	d.Helper()
	d.await(dataTimeout, "the files "+pattern, func() string {
		if found, _ := filepath.Glob(filepath.Join(d.dataDir(node), "persistent", pattern)); len(found) != n {
			return "found [" + strings.Join(found, " ") + "]"
		}
		return ""
	})
}

// removeNode removes a node, and waits until the CLI can no longer connect through it.
func (d *dataLab) removeNode(node string, flags ...string) {
	d.Helper()
	d.skein(append([]string{"node", "rm", node}, flags...)...)
	d.await(dataTimeout, "the agent on "+node+" to stop", func() string {
		if log, err := os.ReadFile(filepath.Join(d.dir, node, "agent.log")); err != nil || !strings.Contains(string(log), "node was removed from the cluster") {
			return "it is running"
		}
		return ""
	})
}

func TestMirroredConversion(t *testing.T) {
	d := startDataLab(t, 3, writerWithClass(""))
	d.restartsOnce("the conversion", true, func() { d.skein("volume", "mirror", "data") })
	d.awaitMirror("")
	d.await(dataTimeout, "the old directory to be listed", func() string {
		if got := d.skein("volume", "describe", "data"); !strings.Contains(got, "--remains") {
			return got
		}
		return ""
	})
	d.skein("volume", "backup", "data", filepath.Join(t.TempDir(), "old.tar.zst"), "--remains", d.node)
	d.skein("volume", "mirror", "data")
	d.apply(writerWithClass(""))
	if pod, _ := d.writerOn(""); pod != d.pod {
		t.Errorf("a repeated conversion or apply replaced %s with %s", d.pod, pod)
	}

	d.restartsOnce("the conversion back", false, func() { d.skein("volume", "mirror", "data", "--off") })
	d.awaitPaths(0, "*", ".mirrors/pvc-*")
	d.awaitPaths(1, d.node, ".mirrors/.retired-*/image")

	d.skein("volume", "mirror", "--default")
	d.skein("run", "one", "--image", "skein/demo:v1", "--volume", "one:/data,size=32Mi")
	d.skein("volume", "mirror", "--default", "--off")
	d.skein("run", "two", "--image", "skein/demo:v1", "--volume", "two:/data,size=32Mi")
	d.awaitPaths(2, "*", ".mirrors/pvc-*")
}

func TestMirroredConversionSurvivesPowerLoss(t *testing.T) {
	d := startDataLab(t, 3, writerWithClass(""), "--disk", "2G")
	for _, args := range [][]string{{"volume", "mirror", "data"}, {"volume", "mirror", "data", "--off"}} {
		logs, waitLogs := d.followLogs(d.pod)
		d.await(dataTimeout, "the writer's lines", func() string { return strings.Repeat(".", max(0, 20-len(logs.lines()))) })
		d.skein(append(args, "--no-wait")...)
		d.await(dataTimeout, "the conversion to stop the writer", func() string {
			if slices.ContainsFunc(d.pods("app=writer"), func(p corev1.Pod) bool { return p.Name == d.pod && isReady(&p) }) {
				return "it is running"
			}
			return ""
		})
		d.killUnpredicted("the volume is being converted", d.node)
		waitLogs()
		d.awaitNode(dataTimeout, d.node, "Unknown NodeLost")
		d.lab.lab("heal")
		d.awaitNode(dataTimeout, d.node, "True AgentReady")
		d.Log(d.skein("events", "--for", "pvc/data"))
		d.skein(args...)
		d.pod, d.node = d.writerOn("")
		if lost := d.missingLines(d.pod, logs.lines()); len(lost) > 0 || d.readMetadata() != d.metadata {
			t.Fatalf("%v lost %d lines, and left the files\n%swant\n%s", args, len(lost), d.readMetadata(), d.metadata)
		}
		if on := len(args) == 3; storage.OwnershipOf(d.volume()).Mirrored != on {
			t.Fatalf("%v did not convert the volume", args)
		} else if on {
			d.awaitMirror("")
		}
	}
}

func TestMirroredDrainMoveAndNodeRemoval(t *testing.T) {
	d := startDataLab(t, 5, mirroredWriter)
	first := d.node
	second := d.awaitMirror("")
	d.restartsOnce("the drain", true, func() { d.skein("node", "drain", first) })
	if d.node != second {
		t.Errorf("the drain moved the writer to %s, want the mirror's node %s", d.node, second)
	}
	d.awaitMirror("")
	d.removeNode(first) // it has the mirror now
	second = d.awaitMirror(first)

	leader, _ := d.leader() // cannot be removed below
	var target string
	for node := range d.nodes() {
		if node != d.node && node != second && node != leader {
			target = node
		}
	}
	d.restartsOnce("the move", true, func() { d.skein("volume", "move", "data", "--to", target) })
	if d.node != target {
		t.Errorf("the writer moved to %s, want %s", d.node, target)
	}
	d.awaitMirror("")
	d.restartsOnce("the removal of the primary's node", true, func() { d.removeNode(target, "--force") })
	d.awaitMirror(target)
}

func TestMirroredBackupRestoreAndUndelete(t *testing.T) {
	dir := t.TempDir()
	file, backups, passphrase := filepath.Join(dir, "data.tar.zst"), filepath.Join(dir, "backups"), filepath.Join(dir, "passphrase")
	if err := os.WriteFile(passphrase, []byte(rand.Text()), 0o600); err != nil {
		t.Fatal(err)
	}
	var metadata string
	if !t.Run("first cluster", func(t *testing.T) { // the subtest's cleanup deletes the lab
		d := startDataLab(t, 3, mirroredWriter)
		metadata = d.metadata
		d.skein("volume", "backup", "data", file)
		d.python(`os.remove("hard")`)
		d.skein("volume", "restore", "data", file, "--replace")
		d.findWriter("the restore", true)
		d.awaitMirror("")
		d.awaitPaths(0, "*", "pvc-*")

		volume := d.volume().Name
		d.skein("delete", "deployment", "writer")
		d.skein("volume", "rm", "data")
		d.skein("volume", "undelete", "data", "--volume", volume)
		d.apply(mirroredWriter)
		d.findWriter("the undeletion", true)
		d.awaitMirror("")

		d.skein("backup", "create", backups, "--passphrase-file", passphrase)
		d.skein("delete", "deployment", "writer")
		d.skein("volume", "rm", "data", "--now")
		d.awaitPaths(0, "*", ".mirrors/*"+volume)
	}) {
		return
	}
	d := &dataLab{lab: startLab(t, 3, "--node-prefix", "new"), metadata: metadata}
	d.skein("backup", "restore", backups, "--passphrase-file", passphrase, "--timeout", "3m")
	d.findWriter("the cluster's restore", true)
	d.awaitMirror("")
}

//go:build lab

package labtest

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

// mirroredPods is a StatefulSet with two claims. Its arguments are its name, the size of the first
// claim and the class of the second.
const mirroredPods = `
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: %s}
spec:
  volumeClaimTemplates:
  - metadata: {name: a}
    spec: {storageClassName: mirrored, accessModes: [ReadWriteOnce], resources: {requests: {storage: %s}}}
  - metadata: {name: b}
    spec: {storageClassName: %s, accessModes: [ReadWriteOnce], resources: {requests: {storage: 16Mi}}}
  selector: {matchLabels: {app: %[1]s}}
  template:
    metadata: {labels: {app: %[1]s}}
    spec:
      hostUsers: false
      terminationGracePeriodSeconds: 1
      securityContext: {runAsUser: 1000, fsGroup: 2000}
      containers:
      - name: c
        image: redis:7
        command: [sleep, infinity]
        volumeMounts: [{name: a, mountPath: /a}, {name: b, mountPath: /b, subPath: sub}]
`

func TestMirroredVolumesInPods(t *testing.T) {
	l := startLab(t, 3)
	l.awaitCluster()
	l.skein("image", "import", filepath.Join(cmpOr(os.Getenv("SKEIN_IMAGES"), "../../../.cache/images"), redis.archive))
	awaitUnused := func() {
		l.Helper()
		l.await(mirrorTimeout, "the nodes to have no mirror process and no copies", func() string {
			for _, node := range threeNodes {
				copies, _ := filepath.Glob(filepath.Join(l.dataDir(node), "persistent", ".mirrors", "*"))
				if pid := l.mirrorPID(node); pid != 0 || len(copies) > 0 {
					return fmt.Sprint(node, " has ", pid, copies)
				}
			}
			return ""
		})
	}
	awaitUnused()
	// The script runs again until it succeeds, because the container may be restarting.
	shell := func(app, script string) (out string) {
		l.Helper()
		l.await(mirrorTimeout, script, func() string {
			got := l.try("exec", l.readyPod(app).Name, "--", "sh", "-ec", script)
			out = got.out
			return got.failure()
		})
		return out
	}
	const write, read = "echo one >/a/f; echo two >/b/f; sync /a/f /a /b/f /b", "cat /a/f /b/f; stat -c %u:%g /a/f /b/f; touch /a/f /b/f"
	expectFiles := func(app string) {
		l.Helper()
		if diff := cmp.Diff("one\ntwo\n1000:2000\n1000:2000\n", shell(app, read)); diff != "" {
			l.Errorf("the files of %s (-want +got):\n%s", app, diff)
		}
	}

	// Only a file system of more than 128 MiB has a second superblock.
	l.apply(fmt.Sprintf(mirroredPods, "both", "160Mi", "mirrored"), "--timeout", "3m")
	a, b := l.mirrored("a-both-0"), l.mirrored("b-both-0")
	if got := shell("both", "find /a /b -mindepth 1"); got != "" {
		t.Errorf("new volumes contain %q", got)
	}
	shell("both", write)

	l.step("two claims fail over together", func() {
		a.awaitInSync()
		primary, _ := b.awaitInSync()
		l.lab("kill", primary)
		defer l.lab("heal")
		l.readyPod("both", primary)
		expectFiles("both")
	})
	l.step("damaged superblock", func() {
		l.awaitCluster()
		primary, secondary := a.awaitInSync()
		pids := []int{l.mirrorPID(primary), l.mirrorPID(secondary)}
		l.signal(syscall.SIGSTOP, pids...)
		for _, node := range []string{primary, secondary} {
			f, err := os.OpenFile(a.image(node), os.O_WRONLY, 0)
			l.check(err)
			_, err = f.WriteAt(make([]byte, 1024), 1024)
			l.check(err)
			l.check(f.Close())
		}
		l.signal(syscall.SIGKILL, pids...)
		var command []string
		l.await(mirrorTimeout, "the Pod to name the repair command", func() string {
			text := l.skein("describe", "pods", "-l", "app=both")
			command = regexp.MustCompile(`"(flock \S+ e2fsck -y \S+)"`).FindStringSubmatch(text)
			if command == nil {
				return text
			}
			return ""
		})
		if got := l.do(exec.Command("sh", "-c", command[1])); got.code != 1 {
			l.Fatalf("%s: exit code %d, want 1\n%s%s", command[1], got.code, got.out, got.err)
		}
		expectFiles("both")
		a.checkCopies()
	})
	l.step("deleted claims leave nothing", func() {
		primary, _ := a.awaitInSync()
		_, awaitDetached := a.loopDevice(primary)
		l.skein("delete", "statefulset/both")
		for _, claim := range []string{a.claim, b.claim} {
			l.await(mirrorTimeout, claim+" to be unused", func() string { return l.try("volume", "rm", claim, "--now").failure() })
		}
		awaitUnused()
		awaitDetached()
		l.await(mirrorTimeout, "the mounts to be removed", func() string { return strings.Join(a.mounts(primary), "\n") })
	})
	l.step("a directory claim prevents a failover", func() {
		l.apply(fmt.Sprintf(mirroredPods, "mixed", "16Mi", "null"), "--timeout", "3m")
		shell("mixed", write)
		v := l.mirrored("a-mixed-0")
		primary, secondary := v.awaitInSync()
		l.lab("kill", primary)
		l.awaitNode(mirrorTimeout, primary, "Unknown NodeLost")
		time.Sleep(5 * time.Second) // longer than a failover
		if got := v.record(secondary).PrimaryNode(); got != primary {
			l.Errorf("the mirrored volume moved to %s without the directory", got)
		}
		l.lab("heal")
		expectFiles("mixed")
	})
}

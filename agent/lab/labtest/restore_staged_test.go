//go:build lab

package labtest

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
)

// stagedApp is an application with one claim. The arguments are its name and a field of the claim.
const stagedApp = `
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: %[1]s}
spec: {%[2]s accessModes: [ReadWriteOnce], resources: {requests: {storage: 100Mi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: %[1]s}
spec:
  strategy: {type: Recreate}
  selector: {matchLabels: {app: %[1]s}}
  template:
    metadata: {labels: {app: %[1]s}}
    spec:
      terminationGracePeriodSeconds: 1
      containers: [{name: main, image: "busybox:1", volumeMounts: [{name: data, mountPath: /data}]}]
      volumes: [{name: data, persistentVolumeClaim: {claimName: %[1]s}}]
`

// stagedApps are in the order in which they are restored. The first has a mirrored volume.
var stagedApps = []string{"a", "b", "c"}

// lastVolumeMiB is the size of the incompressible data of the last application.
const lastVolumeMiB = 64

// A stagedLab restores a cluster backup of stagedApps over newer data.
type stagedLab struct {
	*lab
	user     *remoteUser
	restore  []string // the arguments of the command
	lastList string   // the backup's file that a restore opens first for the last application
	lastPack string   // a pack that has only data of the last application
	saved    string   // the files in the backup
	newer    string   // the files, objects and Pods that a failed restore must leave
}

func TestClusterRestoreIsAllOrNothing(t *testing.T) {
	s := startStagedLab(t)
	lastNode := s.readyPod("c").Spec.NodeName

	s.flipLastPart()
	s.checkFailure(s.restoreWithPause(func(*os.Process) {}), "is damaged")
	s.flipLastPart()

	ballast := filepath.Join(s.dataDir(lastNode), "ballast")
	got := s.restoreWithPause(func(*os.Process) {
		disk := imageRestoreLab{backupLab: &backupLab{lab: s.lab}, keepDir: s.dataDir(lastNode)}
		disk.fillTo94Percent(ballast)
	})
	s.check(os.Remove(ballast))
	s.checkFailure(got, "not enough space")

	s.checkFailure(s.restoreWithPause(func(cli *os.Process) { s.check(cli.Signal(os.Interrupt)) }), "interrupted")

	// Only the leader's memory has the new volumes.
	leader := s.awaitCluster()
	got = s.restoreWithPause(func(*os.Process) { s.lab.lab("stop", leader) })
	s.lab.lab("start", leader)
	s.awaitCluster()
	s.checkFailure(got, "")

	// The user's context names another node than that of the last volume.
	entry := threeNodes[0]
	if entry == lastNode {
		entry = threeNodes[1]
	}
	s.user.run("ctx", "add", "prod", "--force", "--server", nodeServer(entry), "--token", s.adminToken())
	var before int64
	got = s.restoreWithPause(func(*os.Process) { before = s.sentBytes(entry) })
	s.checkSuccess(got)
	if forwarded := s.sentBytes(entry) - before; forwarded > lastVolumeMiB<<20/2 {
		t.Errorf("node %s has sent %d bytes, but the data should have gone directly to %s", entry, forwarded, lastNode)
	}

	// The lab's own context reaches only one node.
	s.writeFiles()
	s.checkSuccess(s.try(s.restore...))
}

func startStagedLab(t *testing.T) *stagedLab {
	s := &stagedLab{lab: startLab(t, 3, "--disk", "2G")}
	s.skein("image", "import", busyboxImage(t))
	s.turnOnMirrorDefault()
	s.user = s.newRemoteUser("n1", "admin")

	const directory = "storageClassName: directory,"
	s.apply(fmt.Sprintf(stagedApp, "a", "")+fmt.Sprintf(stagedApp, "b", directory)+fmt.Sprintf(stagedApp, "c", directory), "--timeout", "2m")
	s.apply(`{apiVersion: v1, kind: ConfigMap, metadata: {name: settings}, data: {version: saved}}`)
	s.writeFiles()
	s.saved = s.describeData()

	key := newBackupKey(t)
	destination := t.TempDir()
	s.skein("backup", "create", destination, "--recipient", key.recipient)
	s.restore = []string{"backup", "restore", destination, "--identity-file", key.file, "--replace", "--timeout", "2m"}
	s.findLastFiles(destination)

	s.apply(`{apiVersion: v1, kind: ConfigMap, metadata: {name: settings}, data: {version: newer}}`)
	s.writeFiles()
	s.newer = s.describeAll()
	return s
}

// findLastFiles sets lastList and lastPack.
func (s *stagedLab) findLastFiles(destination string) {
	s.Helper()
	lists, err := filepath.Glob(filepath.Join(destination, "*", "volumes-*.list.zst.age"))
	s.check(err)
	packs, err := filepath.Glob(filepath.Join(destination, "packs", "*", "*.age"))
	s.check(err)
	if len(lists) != len(stagedApps) || len(packs) < 5 {
		s.Fatalf("the backup has the lists %v and the packs %v", lists, packs)
	}
	s.lastList = lists[len(lists)-1]

	// All other data is smaller than one pack, so it is in the first or the last ones.
	written := func(pack string) time.Time {
		info, err := os.Stat(pack)
		s.check(err)
		return info.ModTime()
	}
	slices.SortFunc(packs, func(a, b string) int { return written(a).Compare(written(b)) })
	s.lastPack = packs[len(packs)/2]
}

func (s *stagedLab) adminToken() string {
	return strings.TrimSpace(s.skein("token", "create", "--quiet", "--role", "admin"))
}

func (s *stagedLab) writeFiles() {
	s.Helper()
	for i, size := range []int{1, 1, lastVolumeMiB} {
		s.skein("exec", "deploy/"+stagedApps[i], "--", "busybox", "dd", "if=/dev/urandom", "of=/data/file", "bs=1M", fmt.Sprint("count=", size), "conv=fsync")
	}
}

// describeData returns the checksums of the files, and the settings.
func (s *stagedLab) describeData() string {
	s.Helper()
	var settings corev1.ConfigMap
	s.object(&settings, "configmap", "settings")
	text := settings.Data["version"] + "\n"
	for _, app := range stagedApps {
		text += s.skein("exec", "deploy/"+app, "--", "busybox", "sha256sum", "/data/file")
	}
	return text
}

// describeAll adds the Pods and the claims to describeData.
func (s *stagedLab) describeAll() string {
	s.Helper()
	text := ""
	for _, app := range stagedApps {
		var claim corev1.PersistentVolumeClaim
		s.object(&claim, "pvc", app)
		text += fmt.Sprintln(s.readyPod(app).UID, claim.Spec.VolumeName, claim.Annotations)
	}
	return text + s.describeData()
}

// flipLastPart inverts a byte of the last volume.
func (s *stagedLab) flipLastPart() {
	s.Helper()
	data, err := os.ReadFile(s.lastPack)
	s.check(err)
	data[len(data)/2] ^= 0xff
	s.check(os.WriteFile(s.lastPack, data, 0o600))
}

// restoreWithPause calls during when all volumes but the last are staged.
func (s *stagedLab) restoreWithPause(during func(cli *os.Process)) result {
	s.Helper()

	// The lease makes the command wait when it opens the file.
	leased, err := os.Open(s.lastList)
	s.check(err)
	defer leased.Close()
	_, err = unix.FcntlInt(leased.Fd(), unix.F_SETLEASE, unix.F_WRLCK)
	s.check(err)

	var out, errs strings.Builder
	cmd := s.user.cli(s.restore...)
	cmd.Stdout = &out
	cmd.Stderr = &errs
	s.check(cmd.Start())
	s.await(mirrorTimeout, "the command to open the last volume", func() string {
		if lease, _ := unix.FcntlInt(leased.Fd(), unix.F_GETLEASE, 0); lease == unix.F_WRLCK {
			return "the lease is intact"
		}
		return ""
	})
	if images, directories := s.find(".staged-*"), s.find("pvc-*/staged"); len(images) != 1 || len(directories) != 1 {
		s.Fatalf("the nodes have staged %v and %v, want one image and one directory", images, directories)
	}

	during(cmd.Process)
	s.check(leased.Close())
	_ = cmd.Wait() // the exit code reports all failures
	s.Logf("restore: exit code %d\n%s%s", cmd.ProcessState.ExitCode(), out.String(), errs.String())
	return result{out.String(), errs.String(), cmd.ProcessState.ExitCode()}
}

func (s *stagedLab) checkFailure(got result, cause string) {
	s.Helper()
	if got.code == 0 {
		s.Fatalf("the restore succeeded, want the failure %q", cause)
	}
	contains(s.lab, "the failed restore", got.err, cause, "nothing was changed")

	s.awaitNoLeftovers()
	if now := s.describeAll(); now != s.newer {
		s.Fatalf("after the failed restore:\n%s\nwant:\n%s", now, s.newer)
	}
}

func (s *stagedLab) checkSuccess(got result) {
	s.Helper()
	if got.code != 0 {
		s.Fatalf("exit code %d, want 0:\n%s%s", got.code, got.out, got.err)
	}
	if now := s.describeData(); now != s.saved {
		s.Fatalf("after the restore:\n%s\nwant:\n%s", now, s.saved)
	}
	s.awaitNoLeftovers()
}

func (s *stagedLab) awaitNoLeftovers() {
	s.Helper()
	for _, pattern := range []string{".filling-*", ".staged-*", "*/staged"} {
		s.await(mirrorTimeout, "the removal of "+pattern, func() string { return strings.Join(s.find(pattern), " ") })
	}
}

// find matches a pattern in the volume directories of all nodes.
func (s *stagedLab) find(pattern string) []string {
	s.Helper()
	found, err := filepath.Glob(filepath.Join(s.dataDir("n*"), "persistent", pattern))
	s.check(err)
	return found
}

// sentBytes returns how much a node has sent to the lab's network.
func (s *stagedLab) sentBytes(node string) int64 {
	s.Helper()
	got := s.do(s.command("skeind", "lab", "exec", "--name", name, node, "--", "cat", "/proc/net/dev"))
	_, counters, found := strings.Cut(got.out, " eth0:")
	if !found {
		s.Fatalf("node %s has no interface eth0:\n%s%s", node, got.out, got.err)
	}

	const transmittedBytes = 8
	sent, err := strconv.ParseInt(strings.Fields(counters)[transmittedBytes], 10, 64)
	s.check(err)
	return sent
}

//go:build lab

package labtest

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// An imageRestoreLab restores a file into the automatic volumes of filesApp.
type imageRestoreLab struct {
	*backupLab
	archive []byte
	node    string // receives the restores
	keepDir string // of that node
}

func TestRestoreIntoImageIsAllOrNothing(t *testing.T) {
	s := &imageRestoreLab{backupLab: &backupLab{lab: startLab(t, 3, "--disk", "2G"), saved: map[string]string{}}}
	s.skein("image", "import", busyboxImage(t))
	s.turnOnMirrorDefault()
	s.apply(fmt.Sprintf(filesApp, "", 64), "--timeout", "2m")
	s.rewriteTable()
	s.change()
	s.archive = []byte(s.skein("volume", "backup", "data", "-"))
	s.saved["backup"] = s.describeFiles("default")

	s.change()
	s.shell("default", "sync -f /data /logs")
	s.saved["newer"] = s.describeFiles("default")
	replaced := s.mirrored("data")
	primary, secondary := replaced.awaitInSync()
	for _, node := range threeNodes {
		if node != primary && node != secondary {
			s.node = node
		}
	}
	s.keepDir = filepath.Dir(filepath.Dir(replaced.copyDir(s.node)))

	ballast := filepath.Join(s.keepDir, "..", "ballast")
	got := s.restoreWithPause(func() { s.fillTo94Percent(ballast) })
	contains(s.lab, "a restore onto a full disk", got.failure(), "not enough space")
	s.check(os.Remove(ballast))
	s.awaitNone(".filling-*", ".staged-*")
	s.checkFiles("default", "newer")

	got = s.restoreWithPause(func() { s.killUnpredicted("it has no running Pod", s.node) })
	if got.code == 0 {
		t.Fatal("the restore succeeded although its node lost power")
	}
	s.lab.lab("heal")
	s.awaitCluster()
	s.awaitNone(".filling-*")
	s.readyPod("files")
	s.checkFiles("default", "newer")

	// Only the leader's memory has the volumes of a running restore.
	leader := s.awaitCluster()
	got = s.restoreWithPause(func() { s.lab.lab("stop", leader) })
	if got.code == 0 {
		t.Fatal("the restore succeeded although its leader crashed")
	}
	s.lab.lab("start", leader)
	s.awaitCluster()
	s.awaitNone(".filling-*", ".staged-*")
	s.checkFiles("default", "newer")

	got = s.restoreWithPause(func() {})
	if got.code != 0 || strings.Contains(got.err, "mirrored volume") {
		t.Fatalf("exit code %d, want success without a warning about the mirror:\n%s", got.code, got.err)
	}
	s.readyPod("files")
	s.checkFiles("default", "backup")
	contains(s.lab, "the restore", got.out, "the previous data is kept")
	_, err := os.Stat(replaced.image(primary))
	s.check(err)

	// The mirrors got the files only by a resync.
	for _, claim := range []string{"data", "logs"} {
		s.mirrored(claim).awaitInSync()
	}
	s.killUnpredicted("only the data is checked", s.node)
	s.readyPod("files", s.node)
	s.checkFiles("default", "backup")
}

// restoreWithPause calls during when the node has staged the first claim, and is writing the second.
func (s *imageRestoreLab) restoreWithPause(during func()) result {
	s.Helper()
	staged := len(s.find(".staged-*"))

	var out, errs strings.Builder
	cmd := s.command("skein", "volume", "restore", "data", "-", "--replace", "--node", s.node, "--timeout", "2m")
	cmd.Stdout = &out
	cmd.Stderr = &errs
	stdin, err := cmd.StdinPipe()
	s.check(err)
	s.check(cmd.Start())
	s.Cleanup(func() { _ = cmd.Process.Kill() }) // fails if the command has exited

	sent := len(s.archive) * 3 / 4
	if _, err := stdin.Write(s.archive[:sent]); err != nil {
		s.Fatalf("the restore ended early: %v\n%s", cmd.Wait(), errs.String())
	}
	s.await(mirrorTimeout, "the images", func() string {
		if len(s.find(".staged-*")) <= staged || len(s.find(".filling-*/image")) == 0 {
			return fmt.Sprint("the node has ", s.find("*/*"))
		}
		return ""
	})
	during()

	// The exit code reports all failures.
	_, _ = stdin.Write(s.archive[sent:])
	_ = stdin.Close()
	_ = cmd.Wait()
	s.Logf("restore:\n%s%s", out.String(), errs.String())
	return result{out.String(), errs.String(), cmd.ProcessState.ExitCode()}
}

func (s *imageRestoreLab) find(pattern string) []string {
	s.Helper()
	found, err := filepath.Glob(filepath.Join(s.keepDir, pattern))
	s.check(err)
	return found
}

func (s *imageRestoreLab) awaitNone(patterns ...string) {
	s.Helper()
	for _, pattern := range patterns {
		s.await(mirrorTimeout, "the removal of "+pattern, func() string { return strings.Join(s.find(pattern), " ") })
	}
}

// fillTo94Percent creates a file on the node's own disk that stops thin volumes, but evicts no Pod.
func (s *imageRestoreLab) fillTo94Percent(path string) {
	s.Helper()
	var disk unix.Statfs_t
	s.check(unix.Statfs(s.keepDir, &disk))
	usable := int64(disk.Blocks-disk.Bfree+disk.Bavail) * disk.Bsize
	if usable > 4<<30 {
		s.Fatalf("%s is not on the node's disk", s.keepDir)
	}

	f, err := os.Create(path)
	s.check(err)
	defer f.Close()
	s.check(unix.Fallocate(int(f.Fd()), 0, 0, int64(disk.Bavail)*disk.Bsize-usable*65/1000))
}

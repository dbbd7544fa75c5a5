//go:build lab

package labtest

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// programVersion returns the version of a skeind binary.
func (l *lab) programVersion(path string) string {
	l.Helper()
	got := l.do(exec.Command(path, "--version"))
	fields := strings.Fields(got.out)
	if got.code != 0 || len(fields) < 3 {
		l.Fatalf("%s --version: exit code %d\n%s%s", path, got.code, got.out, got.err)
	}
	return fields[2]
}

// expectMirrorVersion checks the version of a node's mirror process.
func (l *lab) expectMirrorVersion(node, want string) {
	l.Helper()
	if got := l.programVersion(fmt.Sprintf("/proc/%d/exe", l.mirrorPID(node))); got != want {
		l.Fatalf("the mirror process of %s has the version %s, want %s", node, got, want)
	}
}

// A database takes orders while its cluster is upgraded, and then through two power cuts.
//
// A mirror process outlives an upgrade. The first power cut therefore fails over to a process of
// the release, which then resyncs a process of this build. The second fails over to that process.
func TestUpgradeFromReleaseKeepsMirroredVolume(t *testing.T) {
	current := bin
	bin = releasedBin(t, previousRelease)
	t.Cleanup(func() { bin = current })

	s := startLab(t, 3, "--disk", "2G").openShop(redis)
	primary, secondary := s.settle()
	containers := pids(t, threeNodes...)
	restarts := s.restarts()

	bin = current
	program := filepath.Join(current, "skeind")
	version := s.programVersion(program)
	for _, node := range []string{secondary, primary, s.other(primary, secondary)} {
		s.step("upgrade "+node, func() {
			s.undisturbed(primary, func() { s.reload(node, program, version) })
			gotPrimary, gotSecondary := s.settle()
			if gotPrimary != primary || gotSecondary != secondary {
				s.Errorf("the copies are on %s and %s, want %s and %s", gotPrimary, gotSecondary, primary, secondary)
			}
		})
	}
	if diff := cmp.Diff(containers, pids(t, threeNodes...)); diff != "" {
		t.Errorf("processes in containers (-before +after):\n%s", diff)
	}
	if diff := cmp.Diff(restarts, s.restarts()); diff != "" {
		t.Errorf("restarts (-before +after):\n%s", diff)
	}
	s.checkCopies()

	// failOverTo returns a fault that cuts the primary's power while the mirror process has a version.
	failOverTo := func(version string) func(primary, secondary string) {
		return func(primary, secondary string) {
			s.expectMirrorVersion(secondary, version)
			s.lab.lab("kill", primary)
			s.awaitOrdersOn(secondary)
			s.verify()
		}
	}
	s.survives("failover to the release's mirror process", failOverTo(previousRelease))
	s.survives("failover to this build's mirror process", failOverTo(version))
}

// A database has every order after all nodes were stopped and started with this build, and after a failover.
func TestUpgradeFromReleaseOpensMirroredVolume(t *testing.T) {
	for _, release := range []string{release040, release050, release060} {
		t.Run(release, func(t *testing.T) {
			current := bin
			bin = releasedBin(t, release)
			t.Cleanup(func() { bin = current })
			s := startLab(t, 3, "--disk", "2G").openShop(redis)
			s.settle()

			bin = current
			s.survives("upgrade", func(string, string) { s.upgrade(release, threeNodes...) })
			s.survives("failover", func(primary, secondary string) {
				s.lab.lab("kill", primary)
				s.awaitOrdersOn(secondary)
				s.verify()
			})
		})
	}
}

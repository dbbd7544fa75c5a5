//go:build lab

package labtest

import (
	"path/filepath"
	"strings"
	"testing"
)

// A database takes orders while its cluster is upgraded by hand, and while the mirror processes of
// the previous release are replaced.
func TestUpgradeFromReleaseReplacesMirrorProcesses(t *testing.T) {
	const (
		command = "skein cluster upgrade --replace-mirror-processes"
		note    = "old mirror processes still run on"
	)
	current := bin
	bin = releasedBin(t, previousRelease)
	t.Cleanup(func() { bin = current })

	s := startLab(t, 3, "--disk", "2G").openShop(redis)
	primary, secondary := s.settle()
	members := s.record(threeNodes...).Members
	oldPIDs := map[string]int{primary: s.mirrorPID(primary), secondary: s.mirrorPID(secondary)}
	restarts := s.restarts()

	bin = current
	program := filepath.Join(current, "skeind")
	version := s.programVersion(program)
	s.upgrade(previousRelease, threeNodes...)
	s.settle()

	s.await(mirrorTimeout, "a healthy status that names the old processes", func() string {
		got := s.try("status")
		text := got.out + got.err
		for _, want := range []string{note, primary + " (" + previousRelease + ")", secondary + " (" + previousRelease + ")", command} {
			if got.code != 0 || !strings.Contains(text, want) {
				return text
			}
		}
		return ""
	})

	out := s.skein("cluster", "upgrade", "--replace-mirror-processes", "--yes", "--timeout", "3m")
	contains(s.lab, "the replacement", out, "pod default/shop-", "no Pod restarts", "The replacement is complete")

	s.settle() // checks all acknowledged orders
	s.checkCopies()
	for node, old := range oldPIDs {
		if s.mirrorPID(node) == old {
			t.Errorf("%s still has the mirror process %d", node, old)
		}
		s.expectMirrorVersion(node, version)
	}
	for _, member := range members {
		if got := s.record(threeNodes...).On(member.Node); got.Image != member.Image || !got.InSync {
			t.Errorf("the copy on %s is %+v, want %+v", member.Node, got, member)
		}
	}
	after := s.restarts()
	for pod, before := range restarts {
		if after[pod] != before+1 {
			t.Errorf("restarts = %v, want %s to have restarted once in place", after, pod)
		}
	}
	if status := s.skein("status"); strings.Contains(status, note) {
		t.Errorf("the status still names old processes:\n%s", status)
	}

	s.skein("volume", "snapshot", s.claim, "--name", "first")
	contains(s.lab, "the snapshots", s.skein("volume", "snapshot", s.claim, "--list"), "first")
}

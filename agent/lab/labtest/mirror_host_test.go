//go:build lab

package labtest

import (
	"bytes"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

// step runs a subtest that shares the lab. If it fails, the test ends.
func (l *lab) step(title string, run func()) {
	parent := l.T
	passed := parent.Run(title, func(t *testing.T) {
		l.T = t
		defer func() { l.T = parent }()
		run()
	})
	if !passed {
		parent.FailNow()
	}
}

// survives runs a subtest that injects a fault. The shop must then recover with all its orders and
// with equal copies.
func (s *webShop) survives(title string, fault func(primary, secondary string)) {
	s.step(title, func() {
		func() {
			defer s.lab.lab("heal")
			fault(s.settle())
		}()
		s.settle()
		s.checkCopies()
	})
}

// undisturbed checks that no order fails and that no container restarts while run runs.
func (s *webShop) undisturbed(primary string, run func()) {
	s.Helper()
	state := func() []any {
		s.mu.Lock()
		defer s.mu.Unlock()
		return []any{s.failures, slices.Sorted(maps.Keys(processes(s.T, primary)))}
	}
	before := state()
	run()
	s.awaitOrders()
	if diff := cmp.Diff(before, state()); diff != "" {
		s.Errorf("failed orders and containers (-before +after):\n%s", diff)
	}
}

// mirrorPID returns the mirror process of a node, or 0.
func (l *lab) mirrorPID(node string) int {
	for _, top := range cgroups(l.T) {
		text, _ := os.ReadFile(filepath.Join(top, node, "mirror", "cgroup.procs"))
		if pid, err := strconv.Atoi(strings.TrimSpace(string(text))); err == nil {
			return pid
		}
	}
	return 0
}

func (l *lab) signal(sig syscall.Signal, pids ...int) {
	l.Helper()
	for _, pid := range pids {
		if pid <= 1 {
			l.Fatalf("cannot send %v: a process is missing in %v", sig, pids)
		}
		if err := syscall.Kill(pid, sig); err != nil && sig != syscall.SIGCONT {
			l.Fatal(err)
		}
	}
}

// mounts returns the lines of mountinfo that belong to the volume on a node.
func (v mirrored) mounts(node string) []string {
	v.Helper()
	text, err := os.ReadFile("/proc/self/mountinfo")
	v.check(err)
	return slices.DeleteFunc(strings.Split(string(text), "\n"), func(line string) bool {
		return !strings.Contains(line, v.dataDir(node)+"/") || !strings.Contains(line, v.id+"@")
	})
}

// loopDevice returns the name of the device that is mounted on a node, and a function that waits
// until it is detached.
func (v mirrored) loopDevice(node string) (device string, awaitDetached func()) {
	v.Helper()
	match := regexp.MustCompile(` ext4 /dev/(loop\d+) `).FindStringSubmatch(strings.Join(v.mounts(node), "\n"))
	if match == nil {
		v.Fatalf("%s is not mounted on %s", v.claim, node)
	}
	sequence := "/sys/block/" + match[1] + "/diskseq" // changes with the backing file
	before, err := os.ReadFile(sequence)
	v.check(err)
	return match[1], func() {
		v.Helper()
		v.await(mirrorTimeout, match[1]+" to be detached", func() string {
			if now, _ := os.ReadFile(sequence); bytes.Equal(before, now) {
				return "it is still attached"
			}
			return ""
		})
	}
}

// awaitEpochAfter waits until the volume is served in a later epoch.
func (v mirrored) awaitEpochAfter(epoch uint64) {
	v.Helper()
	v.await(mirrorTimeout, "a new epoch", func() string {
		if r := v.record(threeNodes...); r.Epoch <= epoch || r.Term == "" {
			return fmt.Sprintf("%+v", r)
		}
		return ""
	})
}

func (s *webShop) awaitOrdersOn(node string) {
	s.Helper()
	s.await(mirrorTimeout, "orders on "+node, func() string { return cmp.Diff(node, s.awaitOrders().node) })
}

func TestMirroredVolumeSurvivesProcessFaults(t *testing.T) {
	s := startLab(t, 3).openShop(redis)
	s.survives("agents crash and reload", func(primary, secondary string) {
		s.undisturbed(primary, func() {
			for _, node := range []string{primary, secondary} {
				process := s.mirrorPID(node)
				s.lab.lab("stop", node)
				s.awaitOrders()
				s.lab.lab("start", node)
				s.awaitCluster()
				s.skeind("reload", "--data-dir", s.dataDir(node))
				s.awaitCluster()
				if got := s.mirrorPID(node); got != process {
					s.Errorf("the mirror process of %s changed from %d to %d", node, process, got)
				}
			}
		})
	})
	s.survives("no leader", func(primary, secondary string) {
		s.undisturbed(primary, func() {
			s.lab.lab("stop", secondary)
			defer s.lab.lab("start", secondary)
			s.killUnpredicted("the agent of another voter is stopped", s.other(primary, secondary))
			time.Sleep(12 * time.Second) // longer than a lease from the leader
			s.awaitOrders()
		})
	})
	s.survives("mirror processes are killed", func(primary, secondary string) {
		_, awaitDetached := s.loopDevice(primary)
		epoch := s.record(primary).Epoch
		s.signal(syscall.SIGKILL, s.mirrorPID(primary))
		s.awaitEpochAfter(epoch)
		s.settle()
		awaitDetached()
		s.undisturbed(primary, func() { s.signal(syscall.SIGKILL, s.mirrorPID(secondary)) })
	})
	s.survives("mirror process hangs", func(primary, _ string) {
		epoch := s.record(primary).Epoch
		pid := s.mirrorPID(primary)
		s.signal(syscall.SIGSTOP, pid)
		s.awaitEpochAfter(epoch)
	})
	s.survives("file system has an error", func(primary, _ string) {
		device, awaitDetached := s.loopDevice(primary)
		epoch := s.record(primary).Epoch
		s.check(os.WriteFile("/sys/fs/ext4/"+device+"/trigger_fs_error", []byte("test"), 0))
		s.awaitEpochAfter(epoch)
		awaitDetached()
		contains(s.lab, "the log", s.agentLog(primary), "was stopped after an error")
	})
	s.survives("move", func(primary, secondary string) {
		_, awaitDetached := s.loopDevice(primary)
		third := s.other(primary, secondary)
		s.skein("volume", "move", "shop", "--to", third)
		s.awaitOrdersOn(third)
		awaitDetached()
	})
	s.survives("host shuts down", func(primary, _ string) {
		if got := s.inNode(primary, "handover", "--now", "--timeout", "0", "--socket", filepath.Join(s.dir, primary, "skein.sock")); got.code != 0 {
			s.Fatal(got.failure())
		}
		s.await(mirrorTimeout, "the mirror process to exit", func() string { return cmp.Diff(0, s.mirrorPID(primary)) })
		if got := s.do(exec.Command("dumpe2fs", "-h", s.image(primary))); got.code != 0 || strings.Contains(got.out, "needs_recovery") {
			s.Errorf("the volume was not unmounted cleanly:\n%s%s", got.out, got.err)
		}
		s.killUnpredicted("the node has already shut down", primary)
	})
	s.survives("primary is paused", func(primary, secondary string) {
		agent := s.agentPID(primary)
		all := []int{parentOf(s.lab, agent), agent, s.mirrorPID(primary)}
		for _, pids := range processes(s.T, primary) {
			all = append(all, pids...)
		}
		defer s.signal(syscall.SIGCONT, all...)
		s.signal(syscall.SIGSTOP, all...)
		s.awaitOrdersOn(secondary)
	})
}

func parentOf(l *lab, pid int) int {
	l.Helper()
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	l.check(err)
	_, rest, _ := strings.Cut(string(text), "PPid:")
	parent, err := strconv.Atoi(strings.Fields(rest)[0])
	l.check(err)
	return parent
}

func TestMirroredVolumeSurvivesDiskFaults(t *testing.T) {
	s := startLab(t, 3, "--disk", "2G").openShop(redis)
	s.survives("volume is full", func(string, string) {
		got := s.try("exec", "deploy/shop", "--", "sh", "-c", "fallocate -l 200M /data/fill; rm /data/fill")
		contains(s.lab, "the error", got.err, "No space left on device")
	})
	s.survives("disks are full", func(primary, secondary string) {
		s.lab.lab("disk", primary, "full")
		s.lab.lab("disk", secondary, "full")
		s.skein("exec", "deploy/shop", "--", "sh", "-ec", "dd if=/dev/urandom of=/data/new bs=1M count=8 conv=fsync; rm /data/new")
		s.awaitOrders()
	})
	s.survives("disk of the mirror hangs", func(primary, secondary string) {
		s.undisturbed(primary, func() { s.lab.lab("disk", secondary, "hang") })
	})
	s.survives("disk of the primary hangs", func(primary, secondary string) {
		s.lab.lab("disk", primary, "hang")
		s.awaitOrdersOn(secondary)
	})
	s.survives("disk of the primary fails", func(primary, secondary string) {
		s.lab.lab("disk", primary, "ro")
		s.awaitOrdersOn(secondary)
	})
	s.survives("image of the primary is deleted", func(primary, secondary string) {
		s.check(os.Remove(s.image(primary)))
		s.awaitOrdersOn(secondary)
	})
	s.survives("image of the mirror is truncated", func(primary, secondary string) {
		s.undisturbed(primary, func() { s.check(os.Truncate(s.image(secondary), 1<<20)) })
	})
	s.survives("primary is reinstalled", func(primary, secondary string) {
		s.lab.lab("kill", primary)
		s.awaitOrdersOn(secondary)
		s.await(mirrorTimeout, "the node to be removed", func() string { return s.try("node", "rm", primary, "--force").failure() })
		s.lab.lab("heal")
		s.await(mirrorTimeout, "the node to learn of its removal", func() string {
			if !strings.Contains(s.agentLog(primary), "not restarting the agent: this node was removed") {
				return "its agent is running"
			}
			return ""
		})
		s.lab.lab("start", primary)
	})
}

//go:build kernel

package runc

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/skein-dev/skein/runtime/container"
)

func TestHowNamesAreLookedUp(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newScene(t)
	s.serve()
	for pod, text := range map[string]string{"own": "nameserver 192.0.2.1\n", "images": ""} {
		s.must(s.Prepare(t.Context(), container.Sandbox{Pod: pod, Hostname: pod, Resolv: text}))
		spec := s.spec(container.ID{Pod: pod, Name: "c"}, "read", "/etc/resolv.conf")
		s.must(s.Start(t.Context(), spec))
		want := "nameserver 192.0.2.1"
		if text == "" {
			want = "open /etc/resolv.conf: no such file or directory"
		}
		s.exited(spec.ID)
		if got := strings.Join(s.output(spec.ID), "\n"); got != want {
			t.Errorf("%s: %q, want %q", pod, got, want)
		}
	}
}

func TestHostNetwork(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newScene(t)
	s.serve()
	s.must(s.Prepare(t.Context(), container.Sandbox{Pod: "pod", Hostname: "own", HostNetwork: true}))
	id := container.ID{Pod: "pod", Name: "c"}
	s.must(s.Start(t.Context(), s.spec(id, "hostname", ";", "sleep")))
	s.heard(id, "sleeping")
	pid := s.status(id).PID
	for kind, own := range map[string]bool{"net": false, "ipc": true, "uts": true, "pid": true, "mnt": true} {
		theirs, err1 := os.Readlink(fmt.Sprintf("/proc/%d/ns/%s", pid, kind))
		ours, err2 := os.Readlink("/proc/self/ns/" + kind)
		if err := errors.Join(err1, err2); err != nil || (theirs != ours) != own {
			t.Errorf("%s: %s inside, %s outside, %v", kind, theirs, ours, err)
		}
	}
	if got := s.heard(id, "own"); got != "own" {
		t.Errorf("called %q", got)
	}
	if _, err := s.Dial(t.Context(), "pod", "tcp", "127.0.0.1:1"); !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("dial: %v", err)
	}
}

func TestContainersOfAPodShare(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newScene(t)
	s.serve()
	server := s.start(s.one("serve", "127.0.0.1:7001", ";", "write", "/dev/shm/note", ";", "sleep"))
	s.heard(server, "sleeping")
	if got := s.says(s.one("dial", "127.0.0.1:7001", ";", "read", "/dev/shm/note")); got != "hello\nwritten" {
		t.Errorf("the other one of the Pod got %q", got)
	}
	other := s.spec(container.ID{Pod: "other", Name: "c"}, "read", "/dev/shm/note", ";", "dial", "127.0.0.1:7001")
	id := s.start(other)
	if got := s.exited(id); got.ExitCode != 65 {
		t.Errorf("another Pod: %+v, %v", got, s.output(id))
	}
}

// Whoever looks at all Pods does so at each change of one.
func TestALookAtAllPodsReadsNoFileForEach(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newScene(t)
	s.prepare("a")
	s.prepare("b")
	want, err := s.Sandboxes(t.Context())
	s.must(err)
	s.must(os.Truncate(filepath.Join(s.podDir("a"), sandboxFile), 0))
	got, err := s.Sandboxes(t.Context())
	s.must(err)
	if len(want) != 2 || !slices.Equal(got, want) {
		t.Errorf("with an empty file on disk %+v, before %+v", got, want)
	}
	s.must(s.RemoveSandbox(t.Context(), "a"))
	if _, err := s.sandbox("a"); !errors.Is(err, container.ErrNotFound) {
		t.Errorf("after its end: %v", err)
	}
}

// mounts lists what is mounted below the folders of the driver for a Pod.
func (s *scene) mounts(pod string) (out []string) {
	s.t.Helper()
	table, err := os.ReadFile("/proc/self/mountinfo")
	s.must(err)
	for line := range strings.Lines(string(table)) {
		if at := strings.Fields(line)[4]; strings.HasPrefix(at, s.dir) && strings.Contains(at, pod) {
			out = append(out, at)
		}
	}
	return out
}

// The mounts of all Pods are copied for each container that starts.
func TestAPodThatHasEndedHoldsNoMounts(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newScene(t)
	s.serve()
	for _, box := range []container.Sandbox{{Pod: "plain"}, {Pod: "sharing", SharePIDs: true}, {Pod: "users", Users: true}} {
		if box.Users && s.Features().Users != nil {
			continue // supportsUsers checks which kernels this applies to
		}
		s.must(s.Prepare(t.Context(), box))
		spec := s.spec(container.ID{Pod: box.Pod, Name: "c"}, "sleep")
		spec.Volumes, spec.Security.ReadOnlyRoot, spec.MessagePath = []string{"/data"}, true, "/dev/termination-log"
		s.must(s.Start(t.Context(), spec))
		s.heard(spec.ID, "sleeping")
		for _, at := range s.mounts(box.Pod) {
			if strings.Contains(at, "/bundles/") && filepath.Base(at) != "message" || strings.HasPrefix(at, s.cfg.UsersDir) {
				t.Errorf("%s: beside its container that runs %s is mounted", box.Pod, at)
			}
		}
		hour := s.SinceBoot() + time.Hour
		s.must(s.Lease(t.Context(), box.Pod, hour, hour))
		s.must(s.Stop(t.Context(), spec.ID, 0))
		s.must(s.ReleaseSandbox(t.Context(), box.Pod))
		s.must(s.Lease(t.Context(), box.Pod, hour, hour)) // was under way
		if _, err := s.shim.ReadLease(box.Pod); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("%s: after its end it has a lease, %v", box.Pod, err)
		}
		if left := s.mounts(box.Pod); len(left) > 0 {
			t.Errorf("%s: after its end %q are mounted", box.Pod, left)
		}
		for _, root := range s.groups.roots {
			if _, err := os.Stat(filepath.Join(root, s.podCgroup(box.Pod))); err == nil {
				t.Errorf("%s: after its end it has a cgroup below %s", box.Pod, root)
			}
		}
		s.open() // the next agent finds it as it was
		if got := s.status(spec.ID); got.State != container.Exited || got.Signal != int(syscall.SIGKILL) || got.Stale {
			t.Errorf("%s: the next agent finds %+v", box.Pod, got)
		}
	}
}

func TestTheRootThatAnOlderAgentHasLeftMountedIsTakenAway(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newScene(t)
	s.serve()
	id := s.start(s.one("sleep"))
	s.heard(id, "sleeping")
	s.must(syscall.Mount(world, s.rootfs(id), "", syscall.MS_BIND, ""))
	s.open()
	if isMountPoint(s.rootfs(id)) {
		t.Error("it is still there")
	}
	if got := s.status(id); got.State != container.Running {
		t.Errorf("its container: %+v", got)
	}
}

func TestRootMayWriteThePodsFilesUnlessItsRootIsReadOnly(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newScene(t)
	s.serve()
	for name, tt := range map[string]struct{ users, readOnly bool }{"plain": {}, "users": {users: true}, "sealed": {readOnly: true}} {
		if tt.users && s.Features().Users != nil {
			continue // supportsUsers checks which kernels this applies to
		}
		sandbox := container.Sandbox{Pod: name, Hostname: name, Users: tt.users}
		run := func(attempt int, words ...string) string {
			spec := s.spec(container.ID{Pod: name, Name: "c", Attempt: attempt}, words...)
			spec.Security.ReadOnlyRoot = tt.readOnly
			s.must(s.Prepare(t.Context(), sandbox))
			s.must(s.Start(t.Context(), spec))
			return strings.Join(s.output(spec.ID), "\n")
		}
		if got := run(0, "leave", "/etc/hosts", "changed", ";", "read", "/etc/hosts"); strings.Contains(got, "changed") == tt.readOnly {
			t.Errorf("%s: after a write it says %q", name, got)
		}
		if got := run(1, "read", "/etc/hosts"); !strings.Contains(got, "localhost "+name) {
			t.Errorf("%s: the next container has %q", name, got)
		}
	}
}

func TestAContainerThatFillsItsHostsFileHindersNoOther(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newScene(t)
	s.serve()
	greedy := s.spec(container.ID{Pod: "pod", Name: "greedy"}, "grow", "/etc/hosts", "1024")
	if got := s.says(greedy); !strings.Contains(got, "no space left") {
		t.Errorf("it has written 1 MiB, and says %q", got)
	}
	if got := s.says(s.spec(container.ID{Pod: "pod", Name: "other"}, "read", "/etc/hosts")); !strings.Contains(got, "host-pod") || len(got) > 200 {
		t.Errorf("another container has %.200q", got)
	}
}

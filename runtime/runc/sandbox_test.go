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

func TestResolvConf(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newFixture(t)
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
			t.Errorf("%s: got %q, want %q", pod, got, want)
		}
	}
}

func TestHostNetwork(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newFixture(t)
	s.serve()
	s.must(s.Prepare(t.Context(), container.Sandbox{Pod: "pod", Hostname: "own", HostNetwork: true}))
	id := container.ID{Pod: "pod", Name: "c"}
	s.must(s.Start(t.Context(), s.spec(id, "hostname", ";", "sleep")))
	s.awaitLine(id, "sleeping")
	pid := s.status(id).PID
	for kind, private := range map[string]bool{"net": false, "ipc": true, "uts": true, "pid": true, "mnt": true} {
		inside, err1 := os.Readlink(fmt.Sprintf("/proc/%d/ns/%s", pid, kind))
		outside, err2 := os.Readlink("/proc/self/ns/" + kind)
		if err := errors.Join(err1, err2); err != nil || (inside != outside) != private {
			t.Errorf("%s namespace is %s inside and %s outside (error %v), want only the net namespace to be shared", kind, inside, outside, err)
		}
	}
	if got := s.awaitLine(id, "own"); got != "own" {
		t.Errorf("hostname = %q, want own", got)
	}
	if _, err := s.Dial(t.Context(), "pod", "tcp", "127.0.0.1:1"); !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("Dial = %v, want ECONNREFUSED", err)
	}
}

func TestPodSharesNetworkAndShm(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newFixture(t)
	s.serve()
	server := s.start(s.newSpec("serve", "127.0.0.1:7001", ";", "write", "/dev/shm/note", ";", "sleep"))
	s.awaitLine(server, "sleeping")
	if got := s.runOutput(s.newSpec("dial", "127.0.0.1:7001", ";", "read", "/dev/shm/note")); got != "hello\nwritten" {
		t.Errorf("a container in the same Pod got %q, want the server's greeting and the file in /dev/shm", got)
	}
	other := s.spec(container.ID{Pod: "other", Name: "c"}, "read", "/dev/shm/note", ";", "dial", "127.0.0.1:7001")
	id := s.start(other)
	if got := s.exited(id); got.ExitCode != 65 {
		t.Errorf("a container in another Pod has status %+v and output %v, want exit code 65", got, s.output(id))
	}
}

// Callers list all Pods whenever one changes, so listing must be cheap.
func TestSandboxesAreCached(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newFixture(t)
	s.prepare("a")
	s.prepare("b")
	want, err := s.Sandboxes(t.Context())
	s.must(err)
	s.must(os.Truncate(filepath.Join(s.podDir("a"), sandboxFile), 0))
	got, err := s.Sandboxes(t.Context())
	s.must(err)
	if len(want) != 2 || !slices.Equal(got, want) {
		t.Errorf("with an empty file on disk: got %+v, want %+v", got, want)
	}
	s.must(s.RemoveSandbox(t.Context(), "a"))
	if _, err := s.sandbox("a"); !errors.Is(err, container.ErrNotFound) {
		t.Errorf("after removal: got %v, want ErrNotFound", err)
	}
}

// mounts lists a Pod's mount points in the driver's directories.
func (s *fixture) mounts(pod string) (out []string) {
	s.t.Helper()
	table, err := os.ReadFile("/proc/self/mountinfo")
	s.must(err)
	for line := range strings.Lines(string(table)) {
		if mountPoint := strings.Fields(line)[4]; strings.HasPrefix(mountPoint, s.dir) && strings.Contains(mountPoint, pod) {
			out = append(out, mountPoint)
		}
	}
	return out
}

// Leftover mounts are expensive: they are copied for every container that starts.
func TestReleaseSandboxFreesResources(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newFixture(t)
	s.serve()
	for _, sandbox := range []container.Sandbox{{Pod: "plain"}, {Pod: "sharing", SharePIDs: true}, {Pod: "users", Users: true}} {
		if sandbox.Users && s.Features().Users != nil {
			continue // supportsUsers checks which kernels this applies to
		}
		s.must(s.Prepare(t.Context(), sandbox))
		spec := s.spec(container.ID{Pod: sandbox.Pod, Name: "c"}, "sleep")
		spec.Volumes = []string{"/data"}
		spec.Security.ReadOnlyRoot = true
		spec.MessagePath = "/dev/termination-log"
		s.must(s.Start(t.Context(), spec))
		s.awaitLine(spec.ID, "sleeping")
		for _, mountPoint := range s.mounts(sandbox.Pod) {
			if strings.Contains(mountPoint, "/bundles/") && filepath.Base(mountPoint) != "message" || strings.HasPrefix(mountPoint, s.cfg.UsersDir) {
				t.Errorf("%s: %s is still mounted on the host while the container runs", sandbox.Pod, mountPoint)
			}
		}
		hour := s.SinceBoot() + time.Hour
		s.must(s.Lease(t.Context(), sandbox.Pod, hour, hour))
		s.must(s.Stop(t.Context(), spec.ID, 0))
		s.must(s.ReleaseSandbox(t.Context(), sandbox.Pod))
		s.must(s.Lease(t.Context(), sandbox.Pod, hour, hour)) // a renewal that was in flight
		if _, err := s.shim.ReadLease(sandbox.Pod); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("%s: lease remains after release, %v", sandbox.Pod, err)
		}
		if left := s.mounts(sandbox.Pod); len(left) > 0 {
			t.Errorf("%s: %q still mounted after release", sandbox.Pod, left)
		}
		for _, root := range s.groups.roots {
			if _, err := os.Stat(filepath.Join(root, s.podCgroup(sandbox.Pod))); err == nil {
				t.Errorf("%s: cgroup remains under %s after release", sandbox.Pod, root)
			}
		}
		s.open() // the next agent sees the same status
		if got := s.status(spec.ID); got.State != container.Exited || got.Signal != int(syscall.SIGKILL) || got.Stale {
			t.Errorf("%s: new driver: got %+v, want a container that was killed by SIGKILL and is not stale", sandbox.Pod, got)
		}
	}
}

func TestAdoptDetachesRoot(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newFixture(t)
	s.serve()
	id := s.start(s.newSpec("sleep"))
	s.awaitLine(id, "sleeping")
	s.must(syscall.Mount(testRoot, s.rootfs(id), "", syscall.MS_BIND, ""))
	s.open()
	if isMountPoint(s.rootfs(id)) {
		t.Error("the root is still mounted")
	}
	if got := s.status(id); got.State != container.Running {
		t.Errorf("got %+v, want running", got)
	}
}

func TestEtcFilesAreWritable(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newFixture(t)
	s.serve()
	for name, tt := range map[string]struct{ users, readOnly bool }{"plain": {}, "users": {users: true}, "sealed": {readOnly: true}} {
		if tt.users && s.Features().Users != nil {
			continue // supportsUsers checks which kernels this applies to
		}
		sandbox := container.Sandbox{Pod: name, Hostname: name, Users: tt.users}
		run := func(attempt int, args ...string) string {
			spec := s.spec(container.ID{Pod: name, Name: "c", Attempt: attempt}, args...)
			spec.Security.ReadOnlyRoot = tt.readOnly
			s.must(s.Prepare(t.Context(), sandbox))
			s.must(s.Start(t.Context(), spec))
			return strings.Join(s.output(spec.ID), "\n")
		}
		if got := run(0, "leave", "/etc/hosts", "changed", ";", "read", "/etc/hosts"); strings.Contains(got, "changed") == tt.readOnly {
			t.Errorf("%s: after a write, read %q, want the change unless the root is read-only", name, got)
		}
		if got := run(1, "read", "/etc/hosts"); !strings.Contains(got, "localhost "+name) {
			t.Errorf("%s: the next container read %q, want a fresh file", name, got)
		}
	}
}

func TestEtcFilesAreLimitedPerContainer(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newFixture(t)
	s.serve()
	greedy := s.spec(container.ID{Pod: "pod", Name: "greedy"}, "grow", "/etc/hosts", "1024")
	if got := s.runOutput(greedy); !strings.Contains(got, "no space left") {
		t.Errorf("writing 1 MiB: got %q, want ENOSPC", got)
	}
	if got := s.runOutput(s.spec(container.ID{Pod: "pod", Name: "other"}, "read", "/etc/hosts")); !strings.Contains(got, "host-pod") || len(got) > 200 {
		t.Errorf("another container read %.200q, want its own file", got)
	}
}

// runIn runs a container to its end in a sandbox, and returns its output.
func (s *fixture) runIn(sandbox container.Sandbox, name string, attempt int, args ...string) string {
	s.t.Helper()
	spec := s.spec(container.ID{Pod: sandbox.Pod, Name: name, Attempt: attempt}, args...)
	s.must(s.Prepare(s.t.Context(), sandbox))
	s.must(s.Start(s.t.Context(), spec))
	return strings.Join(s.output(spec.ID), "\n")
}

func TestSharedEtcFiles(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newFixture(t)
	s.serve()
	sandbox := container.Sandbox{Pod: "pod", Hostname: "media", Resolv: "nameserver 192.0.2.1\n", EtcOwner: "vpn", Users: s.Features().Users == nil}
	read := []string{"read", "/etc/resolv.conf", ";", "read", "/etc/hosts"}

	s.runIn(sandbox, "vpn", 0, "leave", "/etc/resolv.conf", "tunnel-resolver", ";", "leave", "/etc/hosts", "tunnel-hosts")
	for attempt := range 2 {
		if got := s.runIn(sandbox, "client", attempt, read...); !strings.Contains(got, "tunnel-resolver") || !strings.Contains(got, "tunnel-hosts") {
			t.Errorf("start %d of the client read %q, want the files of the VPN", attempt, got)
		}
	}

	if got := s.runIn(sandbox, "client", 2, "grow", "/etc/hosts", "1024"); !strings.Contains(got, "no space left") {
		t.Errorf("writing 1 MiB: got %q, want ENOSPC", got)
	}
	if got := s.runIn(sandbox, "vpn", 1, read...); !strings.Contains(got, "192.0.2.1") || !strings.Contains(got, "localhost media") {
		t.Errorf("the restarted VPN read %.200q, want fresh files", got)
	}

	s.must(s.ReleaseSandbox(t.Context(), "pod"))
	if isMountPoint(s.sharedEtcDir("pod")) {
		t.Error("the files are still mounted after the sandbox was released")
	}
}

// After an upgrade, the agent prepares existing sandboxes with an EtcOwner.
func TestSharingEtcFilesLeavesContainersRunning(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newFixture(t)
	s.serve()
	vpn := s.start(s.spec(container.ID{Pod: "pod", Name: "vpn"}, "sleep"))
	before := s.status(vpn)

	sandbox, err := s.sandbox("pod")
	s.must(err)
	sandbox.EtcOwner = "vpn"
	if got := s.runIn(sandbox, "client", 0, "read", "/etc/hosts"); !strings.Contains(got, "host-pod") {
		t.Errorf("a new container read %q, want the Pod's name", got)
	}
	if after := s.status(vpn); after.State != container.Running || after.PID != before.PID {
		t.Errorf("the existing container has changed from %+v to %+v", before, after)
	}
}

//go:build kernel

package runc

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/volume"
)

// Two devices with the same major number that containers cannot use by default.
const (
	misc        = 10
	fuse        = 229
	loopControl = 237
)

// device creates a device node on the host and returns a mount for it.
func (s *fixture) device(store *volume.Store, id container.ID, number, minor int, kind volume.HostType) container.Mount {
	s.t.Helper()
	node := filepath.Join(s.dir, "dev-"+string(rune('a'+number)))
	if err := unix.Mknod(node, unix.S_IFCHR|0o666, int(unix.Mkdev(misc, uint32(minor)))); err != nil {
		s.t.Fatal(err)
	}
	source, err := store.Host(id.Pod, id.Name+".0", number, node, kind, "")
	s.must(err)
	return container.Mount{Type: "bind", Source: source, Target: "/dev/" + filepath.Base(node), Options: []string{"rbind", "rprivate", "rw"}}
}

func (s *fixture) volumes() *volume.Store {
	s.t.Helper()
	store, err := volume.Open(volume.Config{StateDir: filepath.Join(s.dir, "volumes-disk"), RunDir: filepath.Join(s.dir, "volumes")})
	s.must(err)
	s.t.Cleanup(func() {
		s.must(s.RemoveSandbox(contextWithoutCancel(s.t), "pod"))
		s.must(store.Remove("pod"))
		s.must(store.Close())
	})
	return store
}

// A container can use the device that it mounts, under any name, but no other device with the same
// major number.
func TestOnlyMountedDeviceIsUsable(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newFixture(t)
	s.serve()
	store := s.volumes()
	spec := s.newSpec("open", "rw", "/dev/dev-a", ";", "open", "rw", "/dev/dev-b", ";", "mknod", "/tmp-a", "10", "229", ";", "open", "rw", "/tmp-a", ";",
		"mknod", "/tmp-b", "10", "237", ";", "open", "r", "/tmp-b", ";", "open", "r", "/dev/zero")
	spec.Security.Allowed.HostPaths = true
	granted := s.device(store, spec.ID, 0, fuse, volume.HostCharDevice)
	granted.Device = true
	visible := s.device(store, spec.ID, 1, loopControl, volume.HostAny) // visible, but not usable
	spec.Mounts = []container.Mount{granted, visible}
	got := strings.Split(s.runOutput(spec), "\n")
	const denied = "operation not permitted"
	for i, want := range []bool{true, false, true, true, true, false, true} { // as in Docker, CAP_MKNOD allows creating any device node
		if len(got) != 7 || strings.Contains(got[i], denied) == want {
			t.Errorf("step %d: want allowed = %v, got %q", i, want, got)
		}
	}
	// Exec commands have the same restrictions.
	spec = s.newSpec("sleep")
	granted = s.mountAgain(store, spec.ID, granted)
	granted.Device = true
	granted.Options[2] = "ro"
	spec.Security.Allowed.HostPaths = true
	spec.Mounts = []container.Mount{granted}
	id := s.start(spec)
	out := &strings.Builder{}
	_, err := s.Exec(t.Context(), id, container.ExecSpec{
		Args: []string{"/prog", "open", "r", "/dev/dev-a", ";", "open", "rw", "/dev/dev-a", ";", "mknod", "/x", "10", "229", ";", "open", "rw", "/x"}, Stdout: out, Stderr: out,
	})
	s.must(err)
	got = strings.Split(strings.TrimSpace(out.String()), "\n")
	for i, want := range []bool{true, false, true, false} {
		if len(got) != 4 || strings.Contains(got[i], denied) == want {
			t.Errorf("read-only, step %d: want allowed = %v, got %q", i, want, got)
		}
	}
}

func (s *fixture) mountAgain(store *volume.Store, id container.ID, m container.Mount) container.Mount {
	s.t.Helper()
	var err error
	m.Source, err = store.Host(id.Pod, id.Name+".0", 0, filepath.Join(s.dir, filepath.Base(m.Target)), volume.HostCharDevice, "")
	s.must(err)
	return m
}

func TestInvalidDeviceMounts(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newFixture(t)
	s.serve()
	store := s.volumes()
	s.prepare("pod")
	for name, tt := range map[string]struct {
		change func(*container.Spec)
		want   string
	}{
		"not allowed":    {func(c *container.Spec) { c.Security.Allowed.HostPaths = false }, "not allowed in the Pod's namespace"},
		"not a device":   {func(c *container.Spec) { c.Mounts[0].Source = filepath.Join(s.dir, "plain") }, "not a device"},
		"wrong location": {func(c *container.Spec) { c.Mounts[0].Source = filepath.Join(s.dir, "dev-a") }, "not a host path"},
	} {
		spec := s.newSpec("exit", "0")
		spec.Security.Allowed.HostPaths = true
		s.must(os.WriteFile(filepath.Join(s.dir, "plain"), nil, 0o600))
		_ = os.Remove(filepath.Join(s.dir, "dev-a"))
		m := s.device(store, spec.ID, 0, fuse, volume.HostCharDevice)
		m.Device = true
		spec.Mounts = []container.Mount{m}
		tt.change(&spec)
		if err := s.Start(t.Context(), spec); err == nil || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: got %v, want %q", name, err, tt.want)
		}
	}
}

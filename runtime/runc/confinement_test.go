//go:build kernel

package runc

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/runtime/container"
)

func (s *fixture) newSpec(args ...string) container.Spec {
	return s.spec(container.ID{Pod: "pod", Name: fmt.Sprintf("c%d", nextID.Add(1))}, args...)
}

func TestDefaultConfinement(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newFixture(t)
	s.serve()
	got := s.runOutput(s.newSpec("status", "CapEff", ";", "status", "CapBnd", ";", "status", "CapInh", ";", "status", "NoNewPrivs", ";", "status", "Seccomp", ";",
		"write", "/proc/sys/kernel/hostname", ";", "read", "/proc/keys", ";", "write", "/sys/fs/cgroup/x", ";", "write", limitFile(s), ";", "id", ";", "pwd"))
	want := strings.Join([]string{
		"CapEff 00000000a80425fb", "CapBnd 00000000a80425fb", "CapInh 0000000000000000", "NoNewPrivs 1", "Seccomp 2",
		"open /proc/sys/kernel/hostname: read-only file system", "", "open /sys/fs/cgroup/x: read-only file system", "open " + limitFile(s) + ": read-only file system", "0 0 [0]", "/",
	}, "\n")
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("output (-want +got):\n%s", diff)
	}
}

// limitFile returns the cgroup file through which a container could raise its own limit.
func limitFile(s *fixture) string {
	if s.groups.unified {
		return "/sys/fs/cgroup/pids.max"
	}
	return "/sys/fs/cgroup/memory/memory.limit_in_bytes"
}

func TestSpecIsApplied(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newFixture(t)
	s.serve()
	tests := map[string]struct {
		args   []string
		change func(*container.Spec)
		want   string
	}{
		"no capabilities": {
			args:   []string{"status", "CapBnd"},
			change: func(c *container.Spec) { c.Security.DropCapabilities = []string{"ALL"} }, want: "CapBnd 0000000000000000",
		},
		"drop all and add one": {
			args: []string{"status", "CapBnd"},
			change: func(c *container.Spec) {
				c.Security.DropCapabilities = []string{"all"}
				c.Security.AddCapabilities = []string{"net_admin"}
				c.Security.Allowed.Capabilities = []string{"NET_ADMIN"}
			}, want: "CapBnd 0000000000001000",
		},
		"unconfined with privilege escalation": {
			args: []string{"status", "Seccomp", ";", "status", "NoNewPrivs"},
			change: func(c *container.Spec) {
				c.Security.Unconfined = true
				c.Security.AllowPrivilegeEscalation = true
			},
			want: "Seccomp 0\nNoNewPrivs 0",
		},
		"read-only root": {
			args:   []string{"write", "/x", ";", "write", "/dev/shm/x"},
			change: func(c *container.Spec) { c.Security.ReadOnlyRoot = true }, want: "open /x: read-only file system\nwrote /dev/shm/x",
		},
		"named user with image groups": {
			args: []string{"id"}, change: func(c *container.Spec) { c.User = "redis"; c.Groups = []uint32{7} }, want: "999 998 [7 44 998]",
		},
		"numeric user without passwd entry": {
			args: []string{"id"}, change: func(c *container.Spec) { c.User = "1000:1000" }, want: "1000 1000 [1000]",
		},
		"low port and ping as non-root": {
			args: []string{"serve", "127.0.0.1:80", ";", "ping", ";", "exit"},
			change: func(c *container.Spec) {
				c.User = "1000:1000"
				c.Security.DropCapabilities = []string{"ALL"}
			}, want: "serving\nping: <nil>",
		},
		"missing working directory": {
			args: []string{"pwd"}, change: func(c *container.Spec) { c.Cwd = "/srv/app" }, want: "/srv/app",
		},
		"environment variables": {
			args: []string{"env", "A", ";", "env", "HOME"}, change: func(c *container.Spec) { c.Env = []string{"A=b"} }, want: "b\n/root",
		},
		"mount replaces /etc/hostname": {
			args: []string{"read", "/etc/hostname"},
			change: func(c *container.Spec) {
				c.Mounts = []container.Mount{{Type: "bind", Source: filepath.Join(testRoot, "image/etc/group"), Target: "/etc/hostname", Options: []string{"bind", "ro"}}}
			}, want: "root:x:0:\nredis:x:998:\nlog:x:44:redis",
		},
		"volume at /etc": {
			args: []string{"read", "/etc/hostname", ";", "read", "/etc/group"},
			change: func(c *container.Spec) {
				dir := filepath.Join(s.dir, "etc")
				s.must(os.Mkdir(dir, 0o755))
				s.must(os.WriteFile(filepath.Join(dir, "group"), []byte("of the volume"), 0o644))
				s.must(os.WriteFile(filepath.Join(dir, "hostname"), []byte("hidden"), 0o644))
				c.Mounts = []container.Mount{{Type: "bind", Source: dir, Target: "/etc", Options: []string{"bind", "rw"}}}
			}, want: "host-pod\nof the volume",
		},
		"read-only volume at /etc": {
			args: []string{"read", "/etc/hostname", ";", "read", "/etc/group"},
			change: func(c *container.Spec) {
				dir := filepath.Join(s.dir, "etc-ro")
				s.must(os.Mkdir(dir, 0o755))
				s.must(os.WriteFile(filepath.Join(dir, "group"), []byte("of the volume"), 0o644))
				c.Mounts = []container.Mount{{Type: "bind", Source: dir, Target: "/etc", Options: []string{"bind", "ro"}}}
			}, want: "open /etc/hostname: no such file or directory\nof the volume",
		},
		"custom ulimits": {
			args: []string{"limit", "Max core", ";", "limit", "Max stack", ";", "limit", "Max open files", ";", "limit", "Max locked"},
			change: func(c *container.Spec) {
				c.Ulimits = []container.Ulimit{
					{Name: "core", Soft: 0, Hard: 4096},
					{Name: "stack", Soft: 1 << 20, Hard: container.Unlimited},
					{Name: "nofile", Soft: 200, Hard: 200},
					{Name: "memlock", Soft: 65536, Hard: 65536},
				}
			},
			want: "Max core file size 0 4096 bytes\nMax stack size 1048576 unlimited bytes\nMax open files 200 200 files\nMax locked memory 65536 65536 bytes",
		},
		"custom sysctls": {
			args: []string{"read", "/proc/sys/net/ipv4/ip_unprivileged_port_start", ";", "read", "/proc/sys/kernel/shm_rmid_forced"},
			change: func(c *container.Spec) {
				c.Sysctls = map[string]string{"net.ipv4.ip_unprivileged_port_start": "80", "kernel.shm_rmid_forced": "1"}
			}, want: "80\n1",
		},
		"Pod hostname": {args: []string{"read", "/etc/hostname", ";", "hostname"}, change: func(*container.Spec) {}, want: "host-pod\nhost-pod"},
		"privileges": {
			args: []string{"status", "Seccomp", ";", "status", "NoNewPrivs", ";", "write", "/proc/sys/kernel/printk_ratelimit"},
			change: func(c *container.Spec) {
				c.Security.Privileged = true
				c.Security.Allowed.Privileged = true
			},
			want: "Seccomp 0\nNoNewPrivs 0\nwrite /proc/sys/kernel/printk_ratelimit: invalid argument",
		},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			spec := s.newSpec(tt.args...)
			tt.change(&spec)
			if diff := cmp.Diff(tt.want, s.runOutput(spec)); diff != "" {
				t.Errorf("output (-want +got):\n%s", diff)
			}
		})
	}
}

func TestStartErrors(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newFixture(t)
	s.serve()
	s.prepare("pod")
	tests := map[string]struct {
		change func(*container.Spec)
		want   string
	}{
		"no such program":   {func(c *container.Spec) { c.Args = []string{"/missing"} }, "no such command"},
		"no such user":      {func(c *container.Spec) { c.User = "nobody-here" }, `user "nobody-here"`},
		"no such group":     {func(c *container.Spec) { c.User = "redis:none" }, `group "none"`},
		"user out of range": {func(c *container.Spec) { c.User = "4294967296" }, "out of range"},
		"no program":        {func(c *container.Spec) { c.Args = nil }, "no command specified"},
		"no root":           {func(c *container.Spec) { c.RootFS = nil }, "no root file system"},
		"mount in /proc": {func(c *container.Spec) {
			c.Mounts = []container.Mount{{Type: "tmpfs", Source: "tmpfs", Target: "/proc/x"}}
		}, "rejected by policy"},
		"unknown capability": {func(c *container.Spec) {
			c.Security.AddCapabilities = []string{"FLY"}
			c.Security.Allowed.Capabilities = []string{"ALL"}
		}, `capability "FLY"`},
		"ulimit too high": {
			func(c *container.Spec) { c.Ulimits = []container.Ulimit{{Name: "nofile", Soft: 1, Hard: 1 << 40}} }, "exceeds this node's hard limit",
		},
		"unknown ulimit":    {func(c *container.Spec) { c.Ulimits = []container.Ulimit{{Name: "fun"}} }, `ulimit "fun"`},
		"name with a slash": {func(c *container.Spec) { c.ID.Name = "../x" }, "invalid container name"},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			spec := s.newSpec("exit", "0")
			tt.change(&spec)
			err := s.Start(t.Context(), spec)
			if err == nil || !strings.Contains(err.Error(), tt.want) {
				t.Errorf("got %v, want %q", err, tt.want)
			}
			list, err := s.List(t.Context())
			if err != nil || len(list) != 0 {
				t.Errorf("List = %v, %v, want none", list, err)
			}
		})
	}
}

// A descriptor that leaks into a container allows an escape. The risk is greatest with the resident
// process, because it holds descriptors of many containers.
func TestNoDescriptorLeaks(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	for _, resident := range []bool{true, false} {
		s := newFixture(t)
		s.serve()
		if !resident {
			s.server.SetProgram("")
		}
		other := s.start(s.newSpec("sleep"))
		check := func(where, text string) {
			t.Helper()
			found := 0
			for line := range strings.Lines(text) {
				n, target, _ := strings.Cut(strings.TrimSpace(line), " ")
				found++
				if n > "2" {
					t.Errorf("%s, resident %v: leaked descriptor %s to %s", where, resident, n, target)
				}
			}
			if found != 3 {
				t.Errorf("%s, resident %v: got %d descriptors, want 3: %s", where, resident, found, text)
			}
		}
		check("container", s.runOutput(s.newSpec("fds")))
		for _, tty := range []bool{false, true} {
			var out bytes.Buffer
			if code, err := s.Exec(t.Context(), other, container.ExecSpec{Args: []string{"/prog", "fds"}, Stdout: &out, TTY: tty}); err != nil || code != 0 {
				t.Fatalf("Exec = %d, %v; want exit code 0", code, err)
			}
			check(fmt.Sprintf("exec, terminal %v", tty), out.String())
		}
	}
}

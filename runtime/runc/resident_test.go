//go:build kernel

package runc

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/network"
	"github.com/skein-dev/skein/runtime/runc/server"
	"github.com/skein-dev/skein/runtime/shim"
)

// confinements returns the security settings to compare, by name.
func (s *fixture) confinements() map[string]func(*container.Spec) {
	s.must(os.MkdirAll(s.cfg.SeccompDir, 0o755))
	const profile = `{"defaultAction": "SCMP_ACT_ALLOW", "flags": ["SECCOMP_FILTER_FLAG_LOG"], "syscalls": [{"names": ["acct"], "action": "SCMP_ACT_ERRNO", "errnoRet": 42}]}`
	s.must(os.WriteFile(filepath.Join(s.cfg.SeccompDir, "own.json"), []byte(profile), 0o644))
	return map[string]func(*container.Spec){
		"user with groups": func(c *container.Spec) {
			c.User = "redis"
			c.Groups = []uint32{7}
		},
		"numeric user":    func(c *container.Spec) { c.User = "1000:1000" },
		"no capabilities": func(c *container.Spec) { c.Security.DropCapabilities = []string{"ALL"} },
		"more capabilities": func(c *container.Spec) {
			c.Security.AddCapabilities = []string{"SYS_ADMIN", "SYSLOG"}
			c.Security.Allowed.Capabilities = []string{"SYS_ADMIN", "SYSLOG"}
		},
		"no_new_privs": func(c *container.Spec) {
			c.User = "redis"
			c.Security.AllowPrivilegeEscalation = true
		},
		"no seccomp":             func(c *container.Spec) { c.Security.Unconfined = true },
		"custom seccomp profile": func(c *container.Spec) { c.Security.SeccompProfile = "own.json" },
		"read-only root":         func(c *container.Spec) { c.Security.ReadOnlyRoot = true },
		"limits": func(c *container.Spec) {
			c.Resources = container.Resources{CPUMilli: 1000, MemoryBytes: 128 << 20, PIDs: 100, OOMScoreAdj: 700}
			c.Ulimits = []container.Ulimit{{Name: "core", Soft: 0, Hard: 4096}, {Name: "nofile", Soft: 200, Hard: 200}}
			for i, name := range slices.Sorted(maps.Keys(resources)) { // a different value for each
				limit := uint64(1<<30 + i<<12)
				if name != "core" && name != "nofile" {
					limit = min(limit, s.host.limits[name])
					c.Ulimits = append(c.Ulimits, container.Ulimit{Name: name, Soft: limit, Hard: limit})
				}
			}
		},
	}
}

var (
	// Mount, device, pipe and peer group numbers differ between any two containers.
	serials = regexp.MustCompile(`(?m)^(mountinfo: )?\d+ \d+ \d+:\d+ |(pipe):\[\d+\]|(master|shared):\d+`)
	// For these namespace types, a container either has a new namespace or uses the host's.
	newNamespace = regexp.MustCompile(`\b(mnt|pid|cgroup):\[\d+\]`)
	// A privileged container has the host's loop devices, which other tests create at any time.
	loopDevice = regexp.MustCompile(`(?m)^/dev/loop\d+.*\n`)
)

// stripSerials removes the parts of a program's output that differ between equal containers.
func stripSerials(text string) string {
	text = newNamespace.ReplaceAllStringFunc(text, func(ns string) string {
		kind, _, _ := strings.Cut(ns, ":")
		if host, _ := os.Readlink("/proc/self/ns/" + kind); ns == host {
			return kind + ":host"
		}
		return kind + ":new"
	})
	return serials.ReplaceAllString(loopDevice.ReplaceAllString(text, ""), "$1$2$3")
}

// startWith starts a container on a fresh root, with the resident process or with stock runc. It
// calls inspect with the result, and then removes the container.
func (s *fixture) startWith(resident bool, spec container.Spec, inspect func(error)) {
	s.t.Helper()
	if !resident {
		s.server.SetProgram("")
		defer s.server.SetProgram(s.resident())
	}
	s.must(os.RemoveAll(s.upper(spec.ID)))
	s.root(spec.ID)
	inspect(s.Start(s.t.Context(), spec))
	s.must(s.Remove(s.t.Context(), spec.ID))
}

// An observation holds everything that is compared between the resident process and stock runc.
type observation struct {
	Config    map[string]any // libcontainer's configuration, including seccomp and device rules
	Container string         // the report of the container's first process
	Execs     []string       // the reports of exec'd processes
}

// report holds the arguments that make prog describe its confinement.
var report = []string{"fds", ";", "confinement"}

// observe runs a container, runs each command of execs in it, and returns what they report.
func (s *fixture) observe(t *testing.T, resident bool, spec container.Spec, execs []container.ExecSpec) (o observation) {
	t.Helper()
	s.startWith(resident, spec, func(err error) {
		s.must(err)
		s.awaitLine(spec.ID, "sleeping")
		if got := s.parent(spec.ID) == s.serverPID(); got != resident {
			t.Fatalf("started by the resident process: %v, want %v", got, resident)
		}
		var state struct{ Config map[string]any }
		s.must(readJSON(filepath.Join(s.runcDir(spec.ID), "state.json"), &state))
		o.Config = state.Config
		o.Config["devices"] = slices.DeleteFunc(o.Config["devices"].([]any), func(d any) bool {
			return loopDevice.MatchString(fmt.Sprintln(d.(map[string]any)["path"]))
		})
		for _, e := range execs {
			e.Args = append([]string{"/prog"}, report...)
			out, code, err := s.execOutput(spec.ID, e)
			if err != nil || code != 0 {
				t.Fatalf("exec: exit code %d, %v\n%s", code, err, out)
			}
			o.Execs = append(o.Execs, stripSerials(out))
		}
		s.must(s.Stop(t.Context(), spec.ID, 0))
		o.Container = stripSerials(strings.Join(s.output(spec.ID), "\n"))
	})
	for _, text := range append([]string{o.Container}, o.Execs...) {
		for _, want := range []string{"CapBnd:", "Seccomp:", "Max locked memory", " /sys/fs/cgroup", "/dev/null: mode", "timerslack_ns: 50000"} {
			if !strings.Contains(text, want) {
				t.Fatalf("report lacks %q:\n%s", want, text)
			}
		}
	}
	return o
}

// Containers and exec'd processes are the same whether the resident process or stock runc starts
// them. One resident process serves all cases, so the test also detects state that leaks from one
// case to the next.
func TestResidentMatchesStockRunc(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	users := supportsUsers(t)
	s := newFixture(t)
	s.must(server.RelaxTimers()) // as the agent does
	s.serve()
	s.prepare("pod")
	resident := s.serverPID()
	compare := func(name, pod string, change func(*container.Spec), execs ...container.ExecSpec) {
		t.Run(name, func(t *testing.T) {
			defer func(parent testing.TB) { s.t = parent }(s.t)
			s.t = t
			spec := s.spec(container.ID{Pod: pod, Name: fmt.Sprint("c", nextID.Add(1))}, append(slices.Clone(report), ";", "sleep")...)
			change(&spec)
			execs = append(execs, container.ExecSpec{})
			if diff := cmp.Diff(s.observe(t, false, spec, execs), s.observe(t, true, spec, execs)); diff != "" {
				t.Errorf("(-runc +resident):\n%s", diff)
			}
		})
	}
	unchanged := func(*container.Spec) {}
	privileged := func(c *container.Spec) {
		c.Security.Privileged = true
		c.Security.Allowed.Privileged = true
	}

	compare("first", "pod", unchanged)
	if users {
		s.must(s.Prepare(t.Context(), container.Sandbox{Pod: "users", Hostname: "users", Users: true}))
		compare("user namespace", "users", unchanged, container.ExecSpec{User: "redis"})
		compare("after a user namespace", "pod", unchanged)
		compare("privileged in a user namespace", "users", privileged)
	}
	compare("privileged", "pod", privileged)

	// On cgroup v2, libcontainer has changed the resident process's memlock limit by now. Change
	// the limit here, so that cgroup v1 is tested in the same state.
	var memlock unix.Rlimit
	s.must(unix.Prlimit(resident, unix.RLIMIT_MEMLOCK, nil, &memlock))
	memlock.Cur = 3 << 12
	s.must(unix.Prlimit(resident, unix.RLIMIT_MEMLOCK, &memlock, nil))

	for name, change := range s.confinements() {
		compare(name, "pod", change)
	}
	compare("terminal", "pod", func(c *container.Spec) { c.TTY = true })
	compare("last", "pod", unchanged,
		container.ExecSpec{User: "redis:log", Dir: "/etc"},
		container.ExecSpec{Env: []string{"A=1", "HOME=/x", "B==", "A=2"}, Stdin: strings.NewReader("")},
		container.ExecSpec{TTY: true, Size: container.Size{Columns: 80, Rows: 24}},
	)

	if got := s.serverPID(); got != resident {
		t.Errorf("resident process %d was replaced by %d", resident, got)
	}
	got, err := os.Readlink(fmt.Sprintf("/proc/%d/ns/mnt", resident))
	if want, _ := os.Readlink("/proc/self/ns/mnt"); err != nil || got != want {
		t.Errorf("resident process is in mount namespace %s, %v; want %s", got, err, want)
	}
}

// A start fails in libcontainer's second stage if that stage cannot join a namespace, as happens to
// an exec probe whose container has just exited.
func TestFailedStartLeavesNoZombie(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newFixture(t)
	s.serve()
	running := s.start(s.newSpec("sleep"))
	s.prepare("broken")
	pin := s.namespaces.Path("broken", network.IPC)
	s.must(unix.Mount(s.namespaces.Path("broken", network.UTS), pin, "", unix.MS_BIND, ""))
	defer unix.Unmount(pin, unix.MNT_DETACH)
	s.startWith(true, s.spec(container.ID{Pod: "broken", Name: "c"}, "sleep"), func(err error) {
		if err == nil || !strings.Contains(err.Error(), "setns") {
			t.Fatalf("Start() = %v, want a setns error", err)
		}
	})
	resident := s.serverPID()
	want := []int{s.status(running).PID}
	for deadline := time.Now().Add(10 * time.Second); ; time.Sleep(10 * time.Millisecond) {
		var children []int
		entries, err := os.ReadDir("/proc")
		s.must(err)
		for _, e := range entries {
			if pid, err := strconv.Atoi(e.Name()); err == nil {
				if stat, err := shim.ReadStat(pid); err == nil && stat.Parent == resident {
					children = append(children, pid)
				}
			}
		}
		if slices.Equal(children, want) {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("the resident process has the children %v, want %v", children, want)
		}
	}
}

// After an upgrade, or a failure of the resident process, commands for a container are run by a
// program that did not start the container.
func TestResidentAndRuncServeEachOthersContainers(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newFixture(t)
	s.serve()
	s.prepare("pod")
	for _, resident := range []bool{false, true} {
		spec := s.newSpec("sleep")
		s.startWith(resident, spec, func(err error) {
			s.must(err)
			var got [2]string
			for i, program := range []string{"", s.resident()} {
				s.server.SetProgram(program)
				got[i] = stripSerials(s.run(spec.ID, report...))
			}
			if diff := cmp.Diff(got[0], got[1]); diff != "" || !strings.Contains(got[0], "CapBnd:") {
				t.Errorf("started by the resident process: %v; exec reports\n%s\n(-runc +resident):\n%s", resident, got[0], diff)
			}
		})
	}
}

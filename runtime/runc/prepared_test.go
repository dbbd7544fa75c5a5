package runc

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/runtime/container"
)

// confinements are ways in which a container may ask to be confined, by name.
func (s *scene) confinements() map[string]func(*container.Spec) {
	s.must(os.MkdirAll(s.cfg.SeccompDir, 0o755))
	for name, errno := range map[string]string{"own.json": "42", "other.json": "43"} {
		profile := `{"defaultAction": "SCMP_ACT_ALLOW", "flags": ["SECCOMP_FILTER_FLAG_LOG"], "syscalls": [{"names": ["acct"], "action": "SCMP_ACT_ERRNO", "errnoRet": ` + errno + `}]}`
		s.must(os.WriteFile(filepath.Join(s.cfg.SeccompDir, name), []byte(profile), 0o644))
	}
	return map[string]func(*container.Spec){
		"as it comes":           func(*container.Spec) {},
		"a user with groups":    func(c *container.Spec) { c.User, c.Groups = "redis", []uint32{7} },
		"a user without a name": func(c *container.Spec) { c.User = "1000:1000" },
		"no capabilities":       func(c *container.Spec) { c.Security.DropCapabilities = []string{"ALL"} },
		"more capabilities": func(c *container.Spec) {
			c.Security.AddCapabilities, c.Security.Allowed.Capabilities = []string{"SYS_ADMIN", "SYSLOG"}, []string{"SYS_ADMIN", "SYSLOG"}
		},
		"new privileges":       func(c *container.Spec) { c.User, c.Security.AllowPrivilegeEscalation = "redis", true },
		"no seccomp":           func(c *container.Spec) { c.Security.Unconfined = true },
		"a profile of its own": func(c *container.Spec) { c.Security.SeccompProfile = "own.json" },
		"a similar profile":    func(c *container.Spec) { c.Security.SeccompProfile = "other.json" },
		"privileged":           func(c *container.Spec) { c.Security.Privileged, c.Security.Allowed.Privileged = true, true },
		"a read-only root":     func(c *container.Spec) { c.Security.ReadOnlyRoot = true },
		"limits": func(c *container.Spec) {
			c.Resources = container.Resources{CPUMilli: 1000, MemoryBytes: 128 << 20, PIDs: 100, OOMScoreAdj: 700}
			c.Ulimits = []container.Ulimit{{Name: "core", Soft: 0, Hard: 4096}, {Name: "nofile", Soft: 200, Hard: 200}}
		},
	}
}

// serials are what two containers that were started alike differ in: the numbers of their mounts,
// devices, pipes and namespaces.
var serials = regexp.MustCompile(`(?m)\b\d+ \d+ \d+:\d+ |:\[\d+\]|(master|shared):\d+`)

// startedBy runs a container to its end, started by the resident runc or by one of its own, which
// does all as it was released. It returns the output, or why the container did not start.
func (s *scene) startedBy(resident bool, spec container.Spec) string {
	s.t.Helper()
	if !resident {
		s.server.SetProgram("")
		defer s.server.SetProgram(s.program)
	}
	s.must(os.RemoveAll(filepath.Join(s.dir, "layers", spec.ID.String(), "upper")))
	s.root(spec.ID)
	defer func() { s.must(s.Remove(s.t.Context(), spec.ID)) }()
	if err := s.Start(s.t.Context(), spec); err != nil {
		return "failed: " + err.Error()
	}
	return serials.ReplaceAllString(strings.Join(s.output(spec.ID), "\n"), "$1")
}

func (s *scene) startsAlike(t *testing.T, spec container.Spec, has string) {
	t.Helper()
	want, got := s.startedBy(false, spec), s.startedBy(true, spec)
	if diff := cmp.Diff(want, got); diff != "" || !strings.Contains(got, has) {
		t.Errorf("want %q in\n%s\n(-a runc of its own +the resident one):\n%s", has, got, diff)
	}
}

// The resident runc hands "runc init" a compiled seccomp filter and the cgroup mounts, and lets it open
// plain paths directly. The container is the same.
func TestAPreparedContainerIsConfinedAsByRuncAlone(t *testing.T) {
	s := newScene(t)
	s.serve()
	// First, as nothing of it may stay for the others.
	t.Run("users of its own", func(t *testing.T) {
		if s.host.users != nil {
			t.Skip(s.host.users)
		}
		spec := s.spec(container.ID{Pod: "users", Name: "c"}, "confinement")
		s.must(s.Prepare(t.Context(), container.Sandbox{Pod: "users", Hostname: "users", Users: true}))
		s.startsAlike(t, spec, " /sys/fs/cgroup")
	})
	for name, ask := range s.confinements() {
		t.Run(name, func(t *testing.T) {
			spec := s.one("fds", ";", "confinement")
			ask(&spec)
			s.prepare(spec.ID.Pod)
			s.startsAlike(t, spec, " /sys/fs/cgroup")
		})
	}
}

// Links of an image lead no mount out of its root, whichever runc starts it.
func TestMountsFollowLinksWithinTheRoot(t *testing.T) {
	s := newScene(t)
	s.serve()
	outside, source := filepath.Join(s.dir, "outside"), filepath.Join(s.dir, "source")
	s.must(os.Mkdir(outside, 0o755))
	s.must(os.Mkdir(source, 0o755))
	tests := map[string]struct{ link, to, target, has string }{
		"no link":               {"other", "/", "/a/b/c", " /a/b/c "},
		"to a folder":           {"data", "etc", "/data/new", " /etc/new "},
		"to one of the machine": {"data", outside, "/data/new", " " + outside + "/new "},
		"upwards":               {"data", strings.Repeat("../", 12) + outside, "/data", " " + outside + " "},
		"to nothing":            {"data", "/not/there", "/data", " /not/there "},
		"to a file":             {"data", "/prog", "/data/new", "failed: "},
		"into /proc":            {"data", "/proc/sys", "/data", "failed: "},
		"in the place of /dev":  {"dev", outside, "/data", " " + outside + "/pts "},
		"in the place of /sys":  {"sys", outside, "/data", "failed: "},
		"to the root":           {"data", "/", "/data", "failed: "},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			layer, err := os.MkdirTemp(s.dir, "layer")
			s.must(err)
			s.must(os.Symlink(tt.to, filepath.Join(layer, tt.link)))
			spec := s.one("read", "/proc/self/mountinfo")
			spec.RootFS[0].Options[0] += ":" + layer
			spec.Mounts = []container.Mount{{Type: "bind", Source: source, Target: tt.target, Options: []string{"bind"}}}
			s.prepare(spec.ID.Pod)
			s.startsAlike(t, spec, tt.has)
			if made, err := os.ReadDir(outside); err != nil || len(made) > 0 {
				t.Errorf("made outside of the root: %v, %v", made, err)
			}
		})
	}
}

// The resident runc lets some of its threads wake up late, and any of them may start a process.
func TestContainersHaveExactTimersWhateverThreadStartsThem(t *testing.T) {
	s := newScene(t)
	s.serve()
	id := s.start(s.spec(container.ID{Pod: "first", Name: "c"}, "sleep"))
	threads, err := os.ReadDir(fmt.Sprintf("/proc/%d/task", s.serverPID()))
	s.must(err)
	for _, thread := range threads {
		s.must(os.WriteFile("/proc/"+thread.Name()+"/timerslack_ns", []byte("2000000"), 0))
	}
	const usual = "50000"
	if got := s.says(s.one("read", "/proc/self/timerslack_ns")); strings.TrimSpace(got) != usual {
		t.Errorf("a container has a timer slack of %s ns, want %s", got, usual)
	}
	got, _, err := s.execSays(id, container.ExecSpec{Args: []string{"/prog", "read", "/proc/self/timerslack_ns"}})
	if strings.TrimSpace(got) != usual {
		t.Errorf("a program in one has a timer slack of %s ns, want %s; %v", got, usual, err)
	}
}

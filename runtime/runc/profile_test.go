package runc

import (
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/moby/profiles/seccomp"
	specs "github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/container"
)

// noMknod is a profile that allows everything except mknod.
const noMknod = `{"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [{"names": ["mknod", "mknodat"], "action": "SCMP_ACT_ERRNO", "errnoRet": 95}]}`

func TestLocalProfileErrors(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	for name, text := range map[string]string{
		"in/good.json": noMknod,
		"unknown.json": `{"defaultAction": "SCMP_ACT_ERRNO", "sycalls": []}`,
		"twice.json":   noMknod + noMknod,
		"empty.json":   `{}`,
		"null.json":    `{"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [null]}`,
		"none.json":    `{"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [{"action": "SCMP_ACT_KILL"}]}`,
		"action.json":  `{"defaultAction": "SCMP_ACT_SHRUG"}`,
		"notify.json":  `{"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [{"names": ["open"], "action": "SCMP_ACT_NOTIFY"}]}`,
		"listen.json":  `{"defaultAction": "SCMP_ACT_ALLOW", "listenerPath": "/run/x"}`,
		"large.json":   `{"defaultAction": "SCMP_ACT_ALLOW"` + strings.Repeat(" ", maxProfile) + "}",
		"../out.json":  noMknod,
	} {
		path := filepath.Join(dir, "profiles", name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(text), 0o644)); err != nil {
			t.Fatal(err)
		}
	}
	dir = filepath.Join(dir, "profiles")
	if err := errors.Join(os.Symlink("../out.json", filepath.Join(dir, "link.json")), os.Symlink("in/good.json", filepath.Join(dir, "inside.json")),
		unix.Mkfifo(filepath.Join(dir, "fifo.json"), 0o644)); err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]string{
		"in/good.json": "", "inside.json": "", "unknown.json": "unknown field", "twice.json": "data after the profile", "empty.json": "defaultAction",
		"null.json": "has no names", "none.json": "has no names", "action.json": "SCMP_ACT_SHRUG", "notify.json": "SCMP_ACT_NOTIFY", "listen.json": "listener",
		"large.json": "larger than", "../out.json": "not a path inside", "link.json": "cross-device", "fifo.json": "not a regular file", "in": "not a regular file",
		"/etc/passwd": "not a path inside", ".": "not a path inside", "missing.json": "not found in " + dir,
	} {
		s, err := localProfile(dir, name, defaultCapabilities)
		switch {
		case want == "" && (err != nil || s.DefaultAction != specs.ActAllow || len(s.Syscalls) != 1):
			t.Errorf("localProfile(%s) = %+v, %v; want a profile with one rule", name, s, err)
		case want != "" && (!errors.Is(err, container.ErrNoProfile) || !strings.Contains(err.Error(), want)):
			t.Errorf("%s: got %v, want %q", name, err, want)
		}
	}
	if _, err := localProfile("", "x.json", nil); !errors.Is(err, container.ErrNoProfile) {
		t.Errorf("localProfile without a directory = %v, want ErrNoProfile", err)
	}
}

// Docker's default profile can be loaded from a file, including its capability conditions.
func TestParseDockerProfile(t *testing.T) {
	t.Parallel()
	text, err := json.Marshal(seccomp.DefaultProfile())
	if err != nil {
		t.Fatal(err)
	}
	for _, caps := range [][]string{defaultCapabilities, append(slices.Clone(defaultCapabilities), "CAP_SYS_ADMIN")} {
		s, err := parseProfile(text, caps)
		if err != nil {
			t.Fatal(err)
		}
		mount := slices.ContainsFunc(s.Syscalls, func(c specs.LinuxSyscall) bool { return slices.Contains(c.Names, "mount") })
		if mount != slices.Contains(caps, "CAP_SYS_ADMIN") {
			t.Errorf("with capabilities %v: mount allowed = %v, want true only with CAP_SYS_ADMIN", caps, mount)
		}
	}
}

func FuzzProfile(f *testing.F) {
	f.Add([]byte(noMknod))
	f.Add([]byte(`{"defaultAction": "SCMP_ACT_ERRNO", "archMap": [{"architecture": "SCMP_ARCH_X86_64", "subArchitectures": []}], "syscalls": [{"name": "x", "action": "SCMP_ACT_ALLOW", "includes": {"minKernel": "4.8"}}]}`))
	f.Add([]byte(`{"syscalls": [null]}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		if s, err := parseProfile(text, defaultCapabilities); err == nil && (s == nil || s.ListenerPath != "" || !slices.Contains(seccompActions, s.DefaultAction)) {
			t.Errorf("accepted %q as %+v", text, s)
		}
	})
}

package runc

import (
	"encoding/json"
	"flag"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	specs "github.com/opencontainers/runtime-spec/specs-go"
	"pgregory.net/rapid"

	"github.com/skein-dev/skein/internal/dev/testtier"
	"github.com/skein-dev/skein/runtime/container"
)

var update = flag.Bool("update", false, "rewrite golden files")

func plainSpec() container.Spec {
	return container.Spec{
		ID:      container.ID{Pod: "pod", Name: "web"},
		Args:    []string{"/bin/server", "--port", "80"},
		Env:     []string{"PATH=/bin"},
		Cwd:     "/srv",
		Sandbox: container.Sandbox{Pod: "pod", Hostname: "web-1"},
	}
}

func plainInputs() specInputs {
	return specInputs{
		Root: "/run/skein/bundles/pod.web.0/rootfs", Cgroup: "/skein/pod/web.0",
		Namespaces: map[string]string{"network": "/run/skein/ns/pod/net", "ipc": "/run/skein/ns/pod/ipc", "uts": "/run/skein/ns/pod/uts"},
		Shm:        "/run/skein/pods/pod/shm",
		Files:      map[string]string{"/etc/hosts": "/run/skein/pods/pod/hosts", "/etc/hostname": "/run/skein/pods/pod/hostname"},
		Caps:       defaultCapabilities, Seccomp: &specs.LinuxSeccomp{DefaultAction: specs.ActErrno},
		SwapLimit: true, Weights: true, NoFile: 1 << 20, OOMFloor: -1000,
	}
}

func TestMakeSpec(t *testing.T) {
	t.Parallel()
	tests := map[string]func(*container.Spec, *specInputs){
		"plain": func(*container.Spec, *specInputs) {},
		"limits": func(c *container.Spec, f *specInputs) {
			c.Resources = container.Resources{CPUMilli: 500, CPUShares: 250, MemoryBytes: 64 << 20, PIDs: 100, OOMScoreAdj: -500}
			// A more restricted host.
			f.OOMFloor = 0
			f.NoFile = 20000
		},
		"unified": func(c *container.Spec, f *specInputs) {
			c.Resources = container.Resources{CPUMilli: 5, CPUShares: 1, MemoryBytes: 64 << 20}
			f.Unified = true
		},
		"host-network": func(c *container.Spec, f *specInputs) {
			c.Sandbox.HostNetwork = true
			delete(f.Namespaces, "network")
			f.Files["/etc/resolv.conf"] = "/run/skein/pods/pod/resolv.conf"
		},
		"read-only-root": func(c *container.Spec, _ *specInputs) {
			c.Security.ReadOnlyRoot = true
			c.Security.AllowPrivilegeEscalation = true
		},
		"mounts": func(c *container.Spec, _ *specInputs) {
			c.Mounts = []container.Mount{
				{Type: "bind", Source: "/vol/b", Target: "/data/b/", Options: []string{"bind", "rw"}},
				{Type: "tmpfs", Source: "tmpfs", Target: "/data"},
				{Type: "bind", Source: "/vol/hosts", Target: "/etc/hosts", Options: []string{"bind", "ro"}},
				{Type: "tmpfs", Source: "tmpfs", Target: "/dev/shm", Options: []string{"size=1g"}},
			}
		},
		"volume-at-etc": func(c *container.Spec, _ *specInputs) {
			c.Mounts = []container.Mount{{Type: "bind", Source: "/vol/etc", Target: "/etc", Options: []string{"bind", "rw"}}}
		},
		"privileged": func(c *container.Spec, f *specInputs) {
			c.Security.Privileged = true
			c.Security.Allowed.Privileged = true
			f.Caps = []string{"CAP_SYS_ADMIN"}
			f.Seccomp = nil
			f.Devices = []specs.LinuxDevice{{Path: "/dev/kvm", Type: "c", Major: 10, Minor: 232}}
		},
	}
	for name, change := range tests {
		t.Run(name, func(t *testing.T) {
			c := plainSpec()
			f := plainInputs()
			change(&c, &f)
			got, err := json.MarshalIndent(makeSpec(c, f), "", "  ")
			if err != nil {
				t.Fatal(err)
			}
			path := filepath.Join("testdata", "spec", name+".json")
			if *update {
				if err := os.WriteFile(path, append(got, '\n'), 0o644); err != nil {
					t.Fatal(err)
				}
			}
			want, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff(strings.TrimSpace(string(want)), string(got)); diff != "" {
				t.Errorf("spec (-want +got):\n%s", diff)
			}
			if err := checkSpec(makeSpec(c, f), c, allCapabilities, []string{"/run/skein/ns"}); err != nil {
				t.Errorf("checkSpec rejected the spec: %v", err)
			}
		})
	}
}

func allowDevice(s *specs.Spec, kind string, major, minor int64, access string) {
	s.Linux.Resources.Devices = append(s.Linux.Resources.Devices, specs.LinuxDeviceCgroup{Allow: true, Type: kind, Major: &major, Minor: &minor, Access: access})
}

func TestCheckSpecRejects(t *testing.T) {
	t.Parallel()
	tests := map[string]struct {
		change func(*specs.Spec)
		want   string
	}{
		"no_new_privs":                          {func(s *specs.Spec) { s.Process.NoNewPrivileges = false }, "no_new_privs"},
		"no seccomp":                            {func(s *specs.Spec) { s.Linux.Seccomp = nil }, "seccomp"},
		"extra capability":                      {func(s *specs.Spec) { s.Process.Capabilities.Bounding = []string{"CAP_SYS_ADMIN"} }, "CAP_SYS_ADMIN"},
		"extra ambient capability":              {func(s *specs.Spec) { s.Process.Capabilities.Ambient = []string{"CAP_NET_ADMIN"} }, "CAP_NET_ADMIN"},
		"unmasked path":                         {func(s *specs.Spec) { s.Linux.MaskedPaths = s.Linux.MaskedPaths[1:] }, "not masked"},
		"writable path":                         {func(s *specs.Spec) { s.Linux.ReadonlyPaths = nil }, "not read-only"},
		"host device":                           {func(s *specs.Spec) { s.Linux.Devices = []specs.LinuxDevice{{Path: "/dev/sda"}} }, "devices"},
		"all devices":                           {func(s *specs.Spec) { s.Linux.Resources.Devices[0].Allow = true }, "devices"},
		"unrequested shared pid namespace":      {func(s *specs.Spec) { s.Linux.Namespaces[0].Path = "/run/skein/ns/pod/pid" }, "share a pid namespace"},
		"host IPC":                              {func(s *specs.Spec) { s.Linux.Namespaces = slices.Delete(s.Linux.Namespaces, 3, 4) }, "ipc namespace"},
		"unmounted device":                      {func(s *specs.Spec) { allowDevice(s, "c", 10, 229, "rwm") }, "not allowed"},
		"wildcard minor":                        {func(s *specs.Spec) { allowDevice(s, "c", 10, -1, "rwm") }, "broader than a single"},
		"wildcard device type":                  {func(s *specs.Spec) { allowDevice(s, "a", 10, 229, "rwm") }, "broader than a single"},
		"host PID":                              {func(s *specs.Spec) { s.Linux.Namespaces = s.Linux.Namespaces[1:] }, "pid namespace"},
		"foreign network namespace":             {func(s *specs.Spec) { s.Linux.Namespaces[2].Path = "/proc/1/ns/net" }, "does not belong to the Pod"},
		"foreign network namespace via dot-dot": {func(s *specs.Spec) { s.Linux.Namespaces[2].Path = "/run/skein/ns/../../proc/1/ns/net" }, "does not belong to the Pod"},
		"joined mount namespace":                {func(s *specs.Spec) { s.Linux.Namespaces[1].Path = "/run/skein/ns/pod/mnt" }, "does not belong to the Pod"},
		"host network":                          {func(s *specs.Spec) { s.Linux.Namespaces = slices.Delete(s.Linux.Namespaces, 2, 3) }, "network"},
		"writable /sys":                         {func(s *specs.Spec) { s.Mounts[4].Options = nil }, "must be read-only"},
		"mount over /proc/sys":                  {func(s *specs.Spec) { s.Mounts = append(s.Mounts, specs.Mount{Destination: "/proc/sys", Type: "tmpfs"}) }, "/proc"},
		"mount over the root":                   {func(s *specs.Spec) { s.Mounts = append(s.Mounts, specs.Mount{Destination: "/", Type: "tmpfs"}) }, "invalid mount destination"},
		"AppArmor profile":                      {func(s *specs.Spec) { s.Process.ApparmorProfile = "unconfined" }, "AppArmor"},
		"hooks":                                 {func(s *specs.Spec) { s.Hooks = &specs.Hooks{} }, "hooks"},
		"host sysctl":                           {func(s *specs.Spec) { s.Linux.Sysctl = map[string]string{"kernel.core_pattern": "|/x"} }, "sysctl"},
		"multiline sysctl":                      {func(s *specs.Spec) { s.Linux.Sysctl = map[string]string{"net.ipv4.tcp_syncookies": "0\n1"} }, "sysctl"},
		"working directory in /proc":            {func(s *specs.Spec) { s.Process.Cwd = "/proc/self/fd/7" }, "/proc"},
		"unclean working directory":             {func(s *specs.Spec) { s.Process.Cwd = "/srv/../../x" }, "clean"},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			c := plainSpec()
			s := makeSpec(c, plainInputs())
			tt.change(s)
			err := checkSpec(s, c, allCapabilities, []string{"/run/skein/ns"})
			if err == nil || !strings.Contains(err.Error(), tt.want) {
				t.Errorf("got %v, want %q", err, tt.want)
			}
		})
	}
}

// Every unprivileged spec passes the policy check and gets no capability that was dropped or that
// the host lacks.
func TestSpecsPassPolicy(t *testing.T) {
	t.Parallel()
	testtier.Check(t, func(t *rapid.T) {
		c := plainSpec()
		f := plainInputs()
		names := rapid.SliceOfN(rapid.SampledFrom(append([]string{"ALL", "net_admin", "CAP_CHOWN"}, allCapabilities...)), 0, 4)
		c.Security = container.Security{
			AllowPrivilegeEscalation: rapid.Bool().Draw(t, "escalate"), ReadOnlyRoot: rapid.Bool().Draw(t, "read-only"),
			Unconfined: rapid.Bool().Draw(t, "unconfined"), AddCapabilities: names.Draw(t, "add"), DropCapabilities: names.Draw(t, "drop"),
			Allowed: container.Allowed{Capabilities: []string{"ALL"}},
		}
		c.Cwd = rapid.StringMatching(`[a-z./]{0,12}`).Draw(t, "cwd")
		c.Resources.CPUMilli = rapid.Int64Range(0, 64000).Draw(t, "cpu")
		c.Resources.CPUShares = rapid.Int64Range(0, 1<<40).Draw(t, "shares")
		available := rapid.SliceOfDistinct(rapid.SampledFrom(allCapabilities), rapid.ID).Draw(t, "own")
		var err error
		if f.Caps, err = capabilities(c.Security, available); err != nil {
			t.Fatal(err)
		}
		for _, name := range f.Caps {
			if !slices.Contains(available, name) {
				t.Fatalf("granted %s, which the host lacks", name)
			}
			if slices.Contains(c.Security.DropCapabilities, name) {
				t.Fatalf("granted %s, which was dropped", name)
			}
		}
		if err := checkSpec(makeSpec(c, f), c, available, []string{"/run/skein/ns"}); err != nil && !strings.Contains(err.Error(), "/proc") {
			t.Fatal(err)
		}
	})
}

// No spec that passes checkSpec has a capability or privilege that its namespace does not allow,
// even if the translation to an OCI spec adds one.
func TestCheckSpecEnforcesAllowedCapabilities(t *testing.T) {
	t.Parallel()
	testtier.Check(t, func(t *rapid.T) {
		c := plainSpec()
		f := plainInputs()
		bare := func(list []string) []string {
			var out []string
			for _, name := range list {
				out = append(out, strings.TrimPrefix(name, "CAP_"))
			}
			return out
		}
		names := rapid.SliceOfN(rapid.SampledFrom(append([]string{"ALL"}, allCapabilities...)), 0, 3)
		allowed := container.Allowed{
			Privileged: rapid.IntRange(0, 4).Draw(t, "privileged allowed") == 0, Capabilities: bare(names.Draw(t, "allowed")),
		}
		c.Security = container.Security{
			Privileged: rapid.IntRange(0, 4).Draw(t, "privileged") == 0, AddCapabilities: names.Draw(t, "add"),
			DropCapabilities: names.Draw(t, "drop"), Allowed: allowed,
		}
		var err error
		if f.Caps, err = capabilities(c.Security, allCapabilities); err != nil {
			t.Fatal(err)
		}
		s := makeSpec(c, f)
		// Simulate a bug that grants more than was requested.
		for _, extra := range names.Draw(t, "extra") {
			if extra != "ALL" {
				s.Process.Capabilities.Ambient = append(s.Process.Capabilities.Ambient, extra)
			}
		}
		passes := checkSpec(s, c, allCapabilities, []string{"/run/skein/ns"}) == nil
		if passes && !allowed.Privileged {
			if c.Security.Privileged {
				t.Fatal("a privileged container was accepted")
			}
			for _, granted := range slices.Concat(s.Process.Capabilities.Bounding, s.Process.Capabilities.Ambient) {
				name := strings.TrimPrefix(granted, "CAP_")
				if !slices.Contains(container.DefaultCapabilities(), name) && !slices.Contains(allowed.Capabilities, name) && !slices.Contains(allowed.Capabilities, "ALL") {
					t.Fatalf("%s was accepted, but only %v are allowed", granted, allowed.Capabilities)
				}
			}
		}
		if requested := c.Check() == nil; !requested && passes && len(c.Security.DropCapabilities) == 0 {
			t.Fatalf("checkSpec accepted %+v, but Check rejects it", c.Security)
		}
	})
}

// No spec that passes checkSpec has host PIDs, host IPC or host devices unless they are both
// requested and allowed.
func TestCheckSpecEnforcesHostAccess(t *testing.T) {
	t.Parallel()
	testtier.Check(t, func(t *rapid.T) {
		c := plainSpec()
		f := plainInputs()
		rarely := func(label string) bool { return rapid.IntRange(0, 3).Draw(t, label) == 0 }
		c.Sandbox.HostPIDs = rarely("host pids")
		c.Sandbox.HostIPC = rarely("host ipc")
		c.Sandbox.SharePIDs = !c.Sandbox.HostPIDs && rarely("share pids")
		c.Security.Allowed = container.Allowed{Privileged: rarely("privileged allowed"), HostPaths: rarely("host paths allowed")}
		if c.Sandbox.SharePIDs {
			f.Namespaces["pid"] = "/run/skein/ns/pod/pid"
		}
		if c.Sandbox.HostIPC {
			delete(f.Namespaces, "ipc")
		}
		rule := func(minor int64) specs.LinuxDeviceCgroup {
			major := int64(10)
			return specs.LinuxDeviceCgroup{
				Allow: true, Type: rapid.SampledFrom([]string{"c", "b", "a", ""}).Draw(t, "type"), Major: &major, Minor: &minor,
				Access: rapid.SampledFrom([]string{"rwm", "r", "rw"}).Draw(t, "access"),
			}
		}
		mounted := rapid.IntRange(0, 2).Draw(t, "devices")
		for i := range mounted {
			c.Mounts = append(c.Mounts, container.Mount{Type: "bind", Source: "/host/dev", Target: "/dev/x" + string(rune('0'+i)), Device: true})
			f.DeviceRules = append(f.DeviceRules, rule(int64(i)))
		}
		s := makeSpec(c, f)
		if rarely("remove a namespace") {
			i := rapid.IntRange(0, len(s.Linux.Namespaces)-1).Draw(t, "which")
			s.Linux.Namespaces = slices.Delete(s.Linux.Namespaces, i, i+1)
		}
		if rarely("add a device") {
			s.Linux.Resources.Devices = append(s.Linux.Resources.Devices, rule(rapid.Int64Range(-1, 300).Draw(t, "minor")))
		}
		if checkSpec(s, c, allCapabilities, []string{"/run/skein/ns"}) != nil {
			return
		}
		paths := map[specs.LinuxNamespaceType]string{}
		for _, ns := range s.Linux.Namespaces {
			paths[ns.Type] = ns.Path
		}
		hostAllowed := c.Security.Allowed.Privileged
		for kind, requested := range map[specs.LinuxNamespaceType]bool{
			specs.PIDNamespace: c.Sandbox.HostPIDs && hostAllowed, specs.IPCNamespace: c.Sandbox.HostIPC && hostAllowed, specs.MountNamespace: false,
			specs.UTSNamespace: false, specs.NetworkNamespace: false,
		} {
			if _, private := paths[kind]; private == requested {
				t.Fatalf("accepted a spec with private %s namespace = %v", kind, private)
			}
		}
		rules := s.Linux.Resources.Devices[1:]
		if len(rules) > mounted || len(rules) > 0 && !c.Security.Allowed.HostPaths {
			t.Fatalf("accepted %d devices with %d mounted and HostPaths = %v", len(rules), mounted, c.Security.Allowed.HostPaths)
		}
		for _, r := range rules {
			if r.Type != "c" && r.Type != "b" || *r.Minor < 0 || r.Access == "rw" {
				t.Fatalf("accepted rule %+v", r)
			}
		}
	})
}

func TestDefaultSeccompProfile(t *testing.T) {
	t.Parallel()
	var p profiles
	s, err := p.get(defaultCapabilities)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff([]specs.Arch{nativeArch[runtime.GOARCH]}, s.Architectures); diff != "" {
		t.Errorf("architectures (-want +got):\n%s", diff)
	}
	allows := func(s *specs.LinuxSeccomp, call string) bool {
		return slices.ContainsFunc(s.Syscalls, func(c specs.LinuxSyscall) bool {
			return slices.Contains(c.Names, call) && c.Action == specs.ActAllow && len(c.Args) == 0
		})
	}
	if s.DefaultAction != specs.ActErrno || !allows(s, "read") || allows(s, "mount") {
		t.Errorf("got default action %s, read allowed = %v, mount allowed = %v; want SCMP_ACT_ERRNO, true, false", s.DefaultAction, allows(s, "read"), allows(s, "mount"))
	}
	if cached, _ := p.get(defaultCapabilities); cached != s {
		t.Error("the profile was not cached")
	}
	admin, err := p.get(append(slices.Clone(defaultCapabilities), "CAP_SYS_ADMIN"))
	if err != nil || !allows(admin, "mount") {
		t.Errorf("with CAP_SYS_ADMIN: mount allowed = %v, error %v; want mount to be allowed", allows(admin, "mount"), err)
	}
}

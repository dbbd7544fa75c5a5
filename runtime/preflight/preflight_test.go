//go:build kernel

package preflight

import (
	"errors"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/nftables"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

func names(found []Finding) []string {
	var out []string
	for _, f := range found {
		out = append(out, f.Name)
	}
	return out
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// isolated runs test in a child process with its own mount and network namespaces.
func isolated(t *testing.T, test func()) {
	t.Helper()
	const env = "PREFLIGHT_TEST_CHILD"
	if os.Getenv(env) != "" {
		test()
		return
	}
	cmd := exec.CommandContext(t.Context(), "/proc/self/exe", "-test.run=^"+strings.ReplaceAll(t.Name(), "/", "$/^")+"$")
	cmd.Env = append(os.Environ(), env+"=1", "TMPDIR="+t.TempDir())
	cmd.SysProcAttr = &syscall.SysProcAttr{Unshareflags: unix.CLONE_NEWNS | unix.CLONE_NEWNET}
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v:\n%s", err, out)
	}
}

func TestHosts(t *testing.T) {
	t.Parallel()
	tmpfs := func(dir string, flags uintptr) error { return unix.Mount("tmpfs", dir, "tmpfs", flags, "") }
	for name, tt := range map[string]struct {
		prepare  func(dir string) error
		required []string
		optional string // one of the findings
	}{
		"tmpfs":  {prepare: func(dir string) error { return tmpfs(dir, 0) }, optional: "DataDirectoryPersistent"},
		"noexec": {prepare: func(dir string) error { return tmpfs(dir, unix.MS_NOEXEC) }, optional: "DataDirectoryExec"},
		"read-only": {
			prepare:  func(dir string) error { return tmpfs(dir, unix.MS_RDONLY) },
			required: []string{"DataDirectory"},
		},
		"overlayfs": {
			prepare: func(dir string) error {
				return errors.Join(tmpfs(dir, 0), os.Mkdir(dir+"/l", 0o700), os.Mkdir(dir+"/u", 0o700), os.Mkdir(dir+"/w", 0o700),
					unix.Mount("overlay", dir, "overlay", 0, "lowerdir="+dir+"/l,upperdir="+dir+"/u,workdir="+dir+"/w"))
			},
			required: []string{"DataDirectory"},
		},
		"no-cgroups": {
			prepare: func(dir string) error {
				return errors.Join(tmpfs(dir, 0), unix.Unmount("/sys/fs/cgroup", unix.MNT_DETACH))
			},
			required: []string{"Cgroups"},
		},
		"read-only-sysctls": {
			prepare: func(dir string) error {
				return errors.Join(tmpfs(dir, 0), unix.Mount("/proc/sys", "/proc/sys", "", unix.MS_BIND, ""),
					unix.Mount("", "/proc/sys", "", unix.MS_BIND|unix.MS_REMOUNT|unix.MS_RDONLY, ""))
			},
			optional: "Sysctls",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			isolated(t, func() {
				dir := os.TempDir()
				must(t, tt.prepare(dir))
				cfg := Config{DataDir: filepath.Join(dir, "lib", "skein"), VXLAN: true}
				if diff := cmp.Diff(tt.required, names(Required(cfg))); diff != "" {
					t.Errorf("Required (-want +got):\n%s", diff)
				}
				if got := names(Optional(cfg)); tt.optional != "" && !slices.Contains(got, tt.optional) {
					t.Errorf("Optional = %v, want %s", got, tt.optional)
				}
				if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
					t.Errorf("after the checks, the directory contains %v (error %v), want no files", left, err)
				}
			})
		})
	}
}

// The host that runs the kernel tests has every prerequisite, so the checks must report nothing.
// They must also leave no links or nftables tables behind.
func TestChecksPassAndLeaveNothingBehind(t *testing.T) {
	t.Parallel()
	isolated(t, func() {
		before, err := net.Interfaces()
		must(t, err)
		if found := slices.Concat(checkNetwork(), Optional(Config{DataDir: "/run/skein/lab/x/n1/data", VXLAN: true})); len(found) > 0 {
			t.Errorf("got findings %v, want none", found)
		}
		after, err := net.Interfaces()
		must(t, err)
		tables, err := new(nftables.Conn).ListTables()
		must(t, err)
		if len(after) != len(before) || len(tables) > 0 {
			t.Errorf("after the checks, got links %v and tables %v, want no new links or tables", after, tables)
		}
	})
}

func TestMissingModulesAreNamed(t *testing.T) {
	t.Parallel()
	unknown := nftProbe{"nft_unknown", func(c *nftables.Conn, table *nftables.Table) {
		c.AddChain(&nftables.Chain{Table: table, Name: "x", Type: "unknown", Hooknum: nftables.ChainHookInput, Priority: nftables.ChainPriorityFilter})
	}}
	must(t, inScratchNetwork(func() {
		// A malformed probe would fail with another error and hide the missing modules.
		if err := tryNft(nftProbes()...); err != nil {
			t.Errorf("tryNft with all probes = %v, want nil", err)
		}
	}))
	must(t, inScratchNetwork(func() {
		if diff := cmp.Diff([]string{"nft_unknown"}, missingNftModules(append(nftProbes(), unknown))); diff != "" {
			t.Errorf("missingNftModules (-want +got):\n%s", diff)
		}
		if !lacksLink(&netlink.GenericLink{LinkAttrs: netlink.LinkAttrs{Name: "x"}, LinkType: "unknown"}) {
			t.Error("an unknown link type was not reported")
		}
	}))
}

func TestListen(t *testing.T) {
	t.Parallel()
	isolated(t, func() {
		must(t, netlink.LinkSetUp(&netlink.Device{LinkAttrs: netlink.LinkAttrs{Index: 1}}))
		stream, err := net.Listen("tcp", ":7001")
		must(t, err)
		defer stream.Close()
		packets, err := net.ListenPacket("udp", ":7002")
		must(t, err)
		defer packets.Close()
		for addr, want := range map[string]string{
			"0.0.0.0:7000":   "",
			"0.0.0.0:7001":   `TCP port 7001 is in use by "`,
			"0.0.0.0:7002":   `UDP port 7002 is in use by "`,
			"192.0.2.1:7000": "cannot listen on 192.0.2.1",
		} {
			found := Listen(netip.MustParseAddrPort(addr))
			if (len(found) == 0) != (want == "") || want != "" && !strings.HasPrefix(found[0].Problem, want) {
				t.Errorf("Listen(%s) = %v, want %q", addr, found, want)
			}
		}
	})
}

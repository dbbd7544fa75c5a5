package runc

import (
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync"

	"github.com/moby/profiles/seccomp"
	specs "github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/container"
)

// defaultCapabilities is container.DefaultCapabilities with the CAP_ prefix.
var defaultCapabilities = func() []string {
	out := container.DefaultCapabilities()
	for i := range out {
		out[i] = "CAP_" + out[i]
	}
	return out
}()

// allCapabilities lists the known capabilities, indexed by number.
var allCapabilities = []string{
	"CAP_CHOWN", "CAP_DAC_OVERRIDE", "CAP_DAC_READ_SEARCH", "CAP_FOWNER", "CAP_FSETID", "CAP_KILL", "CAP_SETGID", "CAP_SETUID",
	"CAP_SETPCAP", "CAP_LINUX_IMMUTABLE", "CAP_NET_BIND_SERVICE", "CAP_NET_BROADCAST", "CAP_NET_ADMIN", "CAP_NET_RAW",
	"CAP_IPC_LOCK", "CAP_IPC_OWNER", "CAP_SYS_MODULE", "CAP_SYS_RAWIO", "CAP_SYS_CHROOT", "CAP_SYS_PTRACE", "CAP_SYS_PACCT",
	"CAP_SYS_ADMIN", "CAP_SYS_BOOT", "CAP_SYS_NICE", "CAP_SYS_RESOURCE", "CAP_SYS_TIME", "CAP_SYS_TTY_CONFIG", "CAP_MKNOD",
	"CAP_LEASE", "CAP_AUDIT_WRITE", "CAP_AUDIT_CONTROL", "CAP_SETFCAP", "CAP_MAC_OVERRIDE", "CAP_MAC_ADMIN", "CAP_SYSLOG",
	"CAP_WAKE_ALARM", "CAP_BLOCK_SUSPEND", "CAP_AUDIT_READ", "CAP_PERFMON", "CAP_BPF", "CAP_CHECKPOINT_RESTORE",
}

// maskedPaths and readonlyPaths follow Docker. readonlyPaths also includes /sys/fs/cgroup, which
// runc leaves writable on cgroup v1.
var (
	maskedPaths = []string{
		"/proc/acpi", "/proc/asound", "/proc/interrupts", "/proc/kcore", "/proc/keys", "/proc/latency_stats",
		"/proc/sched_debug", "/proc/scsi", "/proc/timer_list", "/proc/timer_stats",
		"/sys/devices/virtual/powercap", "/sys/firmware",
	}
	readonlyPaths = []string{"/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger", "/sys/fs/cgroup"}
)

// capabilities computes a container's capabilities, limited to those available on this host.
func capabilities(s container.Security, available []string) ([]string, error) {
	if s.Privileged {
		return available, nil
	}
	set := map[string]bool{}
	for _, c := range defaultCapabilities {
		set[c] = true
	}
	for _, name := range s.DropCapabilities {
		if strings.EqualFold(name, "ALL") {
			clear(set)
		}
	}
	for _, name := range s.AddCapabilities {
		if strings.EqualFold(name, "ALL") {
			for _, c := range available {
				set[c] = true
			}
			continue
		}
		c, err := capability(name)
		if err != nil {
			return nil, err
		}
		set[c] = true
	}
	for _, name := range s.DropCapabilities {
		if strings.EqualFold(name, "ALL") {
			continue
		}
		c, err := capability(name)
		if err != nil {
			return nil, err
		}
		delete(set, c)
	}
	var out []string
	for c := range set {
		if slices.Contains(available, c) {
			out = append(out, c)
		}
	}
	slices.Sort(out)
	return out, nil
}

func capability(name string) (string, error) {
	c := strings.ToUpper(name)
	if !strings.HasPrefix(c, "CAP_") {
		c = "CAP_" + c
	}
	if !slices.Contains(allCapabilities, c) {
		return "", fmt.Errorf("unknown capability %q", name)
	}
	return c, nil
}

// ownCapabilities returns the capabilities that this process can grant.
func ownCapabilities() []string {
	var out []string
	for n, c := range allCapabilities {
		if has, err := unix.PrctlRetInt(unix.PR_CAPBSET_READ, uintptr(n), 0, 0, 0); err == nil && has == 1 {
			out = append(out, c)
		}
	}
	slices.Sort(out)
	return out
}

// profiles caches the default seccomp profile for each capability set, because the profile depends
// on the capabilities. Almost all containers use the default set, and building a profile takes as
// long as building the rest of the spec.
type profiles struct {
	mu    sync.Mutex
	cache map[string]*specs.LinuxSeccomp
}

// maxProfiles limits the cache. Profiles that do not fit are built on every start.
const maxProfiles = 16

// get returns Docker's default profile for the native architecture only. Containers do not need the
// other architectures, and including them would add 25 ms of compilation to every start.
func (p *profiles) get(caps []string) (*specs.LinuxSeccomp, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	key := strings.Join(caps, " ")
	if s := p.cache[key]; s != nil {
		return s, nil
	}
	spec := &specs.Spec{Process: &specs.Process{Capabilities: &specs.LinuxCapabilities{Bounding: caps}}}
	s, err := seccomp.GetDefaultProfile(spec)
	if err != nil {
		return nil, fmt.Errorf("build seccomp profile: %w", err)
	}
	if native, ok := nativeArch[runtime.GOARCH]; ok {
		s.Architectures = []specs.Arch{native}
	}
	if p.cache == nil {
		p.cache = map[string]*specs.LinuxSeccomp{}
	}
	if len(p.cache) < maxProfiles {
		p.cache[key] = s
	}
	return s, nil
}

var nativeArch = map[string]specs.Arch{
	"amd64": specs.ArchX86_64, "arm64": specs.ArchAARCH64, "riscv64": specs.ArchRISCV64,
	"ppc64le": specs.ArchPPC64LE, "s390x": specs.ArchS390X, "loong64": specs.ArchLOONGARCH64,
}

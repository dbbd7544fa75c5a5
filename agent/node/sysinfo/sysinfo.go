// Package sysinfo reads the host's capacity, identity, resolv.conf and resource pressure.
package sysinfo

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"maps"
	"os"
	"runtime"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/node/containerspec"
)

// Config holds the node properties that come from flags and from the build.
type Config struct {
	DataDir     string
	Pods        int64 // maximum number of Pods
	Labels      map[string]string
	Version     string // skein version
	RuncVersion string
}

// Read returns the host's properties and capacity.
func Read(cfg Config) (containerspec.Machine, error) {
	memory, err := totalMemory()
	if err != nil {
		return containerspec.Machine{}, err
	}
	var uts unix.Utsname
	if err := unix.Uname(&uts); err != nil {
		return containerspec.Machine{}, fmt.Errorf("uname: %w", err)
	}
	var fs unix.Statfs_t
	if err := unix.Statfs(cfg.DataDir, &fs); err != nil {
		return containerspec.Machine{}, fmt.Errorf("statfs %s: %w", cfg.DataDir, err)
	}
	return containerspec.Machine{
		CPUMilli:    int64(runtime.NumCPU()) * 1000,
		MemoryBytes: memory,
		DiskBytes:   int64(fs.Blocks) * fs.Bsize,
		Pods:        cfg.Pods,
		Labels:      withPlatform(cfg.Labels),
		Info: corev1.NodeSystemInfo{
			MachineID:               firstLine("/etc/machine-id"),
			BootID:                  firstLine("/proc/sys/kernel/random/boot_id"),
			KernelVersion:           unix.ByteSliceToString(uts.Release[:]),
			OSImage:                 osName(),
			OperatingSystem:         runtime.GOOS,
			Architecture:            runtime.GOARCH,
			ContainerRuntimeVersion: "runc://" + cfg.RuncVersion,
			KubeletVersion:          cfg.Version,
		},
	}, nil
}

// withPlatform adds the OS and architecture labels, which manifests use to select nodes.
func withPlatform(labels map[string]string) map[string]string {
	out := map[string]string{corev1.LabelOSStable: runtime.GOOS, corev1.LabelArchStable: runtime.GOARCH}
	maps.Copy(out, labels)
	return out
}

// totalMemory returns MemTotal from /proc/meminfo, in bytes.
func totalMemory() (int64, error) {
	text, err := os.ReadFile("/proc/meminfo")
	if err != nil {
		return 0, fmt.Errorf("read memory size: %w", err)
	}
	lines := bufio.NewScanner(bytes.NewReader(text))
	for lines.Scan() {
		fields := strings.Fields(lines.Text())
		if len(fields) >= 2 && fields[0] == "MemTotal:" {
			kb, err := strconv.ParseInt(fields[1], 10, 64)
			if err != nil {
				return 0, fmt.Errorf("read memory size: %w", err)
			}
			return kb << 10, nil
		}
	}
	return 0, errors.New("read memory size: no MemTotal in /proc/meminfo")
}

func firstLine(path string) string {
	text, err := os.ReadFile(path)
	if err != nil {
		return "" // informational only
	}
	line, _, _ := strings.Cut(string(text), "\n")
	return strings.TrimSpace(line)
}

func osName() string {
	text, err := os.ReadFile("/etc/os-release")
	if err != nil {
		return runtime.GOOS // informational only
	}
	for line := range strings.SplitSeq(string(text), "\n") {
		if name, ok := strings.CutPrefix(line, "PRETTY_NAME="); ok {
			return strings.Trim(name, `"`)
		}
	}
	return runtime.GOOS
}

// Resolv returns the host's resolv.conf. A file that lists only loopback nameservers is useless in
// another network namespace. In that case, unless hostNetwork is true, Resolv returns
// systemd-resolved's list of upstream nameservers, which is also the usual configuration of a
// kubelet.
func Resolv(hostNetwork bool) string {
	text, err := os.ReadFile("/etc/resolv.conf")
	if err != nil {
		return ""
	}
	if !hostNetwork && containerspec.OnlyLoopback(string(text)) {
		if upstream, err := os.ReadFile("/run/systemd/resolve/resolv.conf"); err == nil {
			return string(upstream)
		}
	}
	return string(text)
}

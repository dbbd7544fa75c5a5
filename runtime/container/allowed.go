package container

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// Allowed lists the privileges that a Pod's Kubernetes namespace grants beyond the defaults. It is
// derived only from the namespace, never from the Pod, so that a Driver can check a Spec against
// it.
type Allowed struct {
	HostPaths    bool     // mount host directories
	NFS          bool     // mount NFS exports that the Pod specifies directly
	Privileged   bool     // run privileged; implies all capabilities and host PID and IPC
	Capabilities []string // in addition to DefaultCapabilities, without CAP_; "ALL" allows any
}

// DefaultCapabilities returns Docker's default capabilities, without the CAP_ prefix. Any container
// may request them.
func DefaultCapabilities() []string {
	return []string{
		"AUDIT_WRITE", "CHOWN", "DAC_OVERRIDE", "FOWNER", "FSETID", "KILL", "MKNOD",
		"NET_BIND_SERVICE", "NET_RAW", "SETFCAP", "SETGID", "SETPCAP", "SETUID", "SYS_CHROOT",
	}
}

// HasCapability reports whether a capability is allowed. name is "ALL" or a capability name, with
// or without the CAP_ prefix.
func (a Allowed) HasCapability(name string) bool {
	name = strings.TrimPrefix(strings.ToUpper(name), "CAP_")
	return a.Privileged || slices.Contains(DefaultCapabilities(), name) ||
		slices.Contains(a.Capabilities, "ALL") || slices.Contains(a.Capabilities, name)
}

// ErrNoProfile indicates that the named seccomp profile is missing or unreadable on this node.
var ErrNoProfile = errors.New("no such seccomp profile")

// ErrNotAllowed indicates that a container requests a privilege that its namespace does not allow.
var ErrNotAllowed = errors.New("not allowed in the Pod's namespace")

// Check returns an error wrapping ErrNotAllowed if the spec requests a privilege that is not
// allowed.
func (c Spec) Check() error {
	if (c.Sandbox.HostPIDs || c.Sandbox.HostIPC) && !c.Security.Allowed.Privileged {
		return fmt.Errorf("host PID or IPC namespace: %w", ErrNotAllowed)
	}
	return c.Security.check()
}

func (s Security) check() error {
	if s.Privileged && !s.Allowed.Privileged {
		return fmt.Errorf("privileged container: %w", ErrNotAllowed)
	}
	if s.RaisesLimits && !s.Allowed.HasCapability("SYS_RESOURCE") {
		return fmt.Errorf("raising the process limit or setting a negative OOM score requires the SYS_RESOURCE capability: %w", ErrNotAllowed)
	}
	for _, name := range s.AddCapabilities {
		if !s.Allowed.HasCapability(name) {
			return fmt.Errorf("capability %s: %w", name, ErrNotAllowed)
		}
	}
	return nil
}

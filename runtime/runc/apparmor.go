package runc

import (
	"bytes"
	"cmp"
	"context"
	_ "embed"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"time"

	specs "github.com/opencontainers/runtime-spec/specs-go"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
	"github.com/skein-dev/skein/runtime/container"
)

//go:embed apparmor.profile
var defaultAppArmorPolicy string

const (
	// appArmorFile is the file in a bundle that names the container's profile, if it has one.
	appArmorFile = "apparmor"

	appArmorLoadTimeout = time.Minute
	appArmorLoadBackoff = time.Minute // after a failed load
)

// appArmorProfileOf returns the name of the profile that a container requests, or "" for none.
func appArmorProfileOf(c container.Spec) string {
	switch requested := c.Security.AppArmor; {
	case requested.Unconfined:
		return ""
	case requested.Profile != "":
		return requested.Profile
	case c.Security.Privileged, c.Sandbox.HostPIDs:
		// No profile can allow all that these containers may do. The host's profiles accept signals
		// only from unconfined processes, and a nested runtime can apply a profile together with
		// no_new_privs only if it is unconfined.
		return ""
	}
	return container.DefaultAppArmorProfile
}

// A noAppArmorProfileError is a container.ErrNoProfile for an AppArmor profile.
type noAppArmorProfileError struct{ name, reason string }

func (e *noAppArmorProfileError) Error() string {
	return fmt.Sprintf("AppArmor profile %q: %s", e.name, e.reason)
}

func (e *noAppArmorProfileError) Is(target error) bool { return target == container.ErrNoProfile }

// appArmor looks up the kernel's AppArmor profiles, and loads the default profile on demand.
type appArmor struct {
	root string                    // the host's root directory
	load func(policy string) error // adds a profile to the kernel, or replaces it
	log  *slog.Logger

	mu       sync.Mutex
	replaced bool      // this process has loaded its version of the default profile
	failedAt time.Time // of the last load
}

func newAppArmor(log *slog.Logger) *appArmor {
	return &appArmor{root: "/", load: loadAppArmorPolicy, log: log}
}

// resolve returns the profile to apply to a process that requests name, or "" for none. It asks the
// kernel each time, because tools such as aa-remove-unknown unload profiles.
func (a *appArmor) resolve(name string) (string, error) {
	switch name {
	case "":
		return "", nil
	case container.DefaultAppArmorProfile:
		if !a.enabled() || a.agentConfined() || !a.ensureDefault() {
			return "", nil
		}
		return name, nil
	}

	if !a.enabled() {
		return "", &noAppArmorProfileError{name: name, reason: "AppArmor is not enabled on this node"}
	}
	if !a.loaded(name) {
		return "", &noAppArmorProfileError{name: name, reason: "not loaded on this node"}
	}
	return name, nil
}

// read returns the content of a kernel file, or "" if it is unavailable.
func (a *appArmor) read(path string) string {
	text, _ := os.ReadFile(filepath.Join(a.root, path))
	return strings.TrimSpace(string(text))
}

func (a *appArmor) exists(path string) bool {
	_, err := os.Stat(filepath.Join(a.root, path))
	return err == nil
}

func (a *appArmor) enabled() bool {
	return a.read("sys/module/apparmor/parameters/enabled") == "Y" && a.exists("sys/kernel/security/apparmor")
}

// agentConfined reports whether this process has a profile, as it does in another runtime's
// container. That profile may forbid a change to another one, and containers inherit it anyway.
func (a *appArmor) agentConfined() bool {
	label := cmp.Or(a.read("proc/self/attr/apparmor/current"), a.read("proc/self/attr/current"))
	return label != "unconfined" && !strings.HasSuffix(label, " (unconfined)")
}

func (a *appArmor) loaded(name string) bool {
	for line := range strings.Lines(a.read("sys/kernel/security/apparmor/profiles")) {
		// Each line has the form "NAME (MODE)".
		if end := strings.LastIndex(line, " ("); end >= 0 && line[:end] == name {
			return true
		}
	}
	return false
}

// ensureDefault loads the default profile if necessary, and reports whether the kernel has it.
// Replacing the profile of an earlier agent does not disturb the containers that use it.
func (a *appArmor) ensureDefault() bool {
	a.mu.Lock()
	defer a.mu.Unlock()

	loaded := a.loaded(container.DefaultAppArmorProfile)
	if loaded && a.replaced || time.Since(a.failedAt) < appArmorLoadBackoff {
		return loaded
	}

	policy := defaultAppArmorPolicy
	if a.exists("etc/apparmor.d/abi/3.0") { // without it, the host's parser settings select the ABI
		policy = "abi <abi/3.0>,\n" + policy
	}
	if err := a.load(policy); err != nil {
		if a.failedAt.IsZero() {
			a.log.Warn("cannot load the default AppArmor profile; the host's profiles may apply inside containers", "err", err)
		}
		a.failedAt = time.Now()
		return loaded
	}

	a.replaced = true
	a.failedAt = time.Time{}
	return a.loaded(container.DefaultAppArmorProfile)
}

// loadAppArmorPolicy compiles a policy and loads it into the kernel. It writes no file.
func loadAppArmorPolicy(policy string) error {
	parser, err := exec.LookPath("apparmor_parser")
	if err != nil {
		parser = "/sbin/apparmor_parser" // PATH may lack the system directories
	}

	ctx, cancel := context.WithTimeout(context.Background(), appArmorLoadTimeout)
	defer cancel()

	cmd := exec.CommandContext(ctx, parser, "--replace", "--skip-cache")
	cmd.Stdin = strings.NewReader(policy)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("run apparmor_parser: %w: %s", err, bytes.TrimSpace(out))
	}
	return nil
}

// moveAppArmorProfile moves the profile of a started container from its config.json to a file of its
// own. Commands in the container inherit the process in config.json, and release 0.4.0 rejects a
// process with a profile. After a rollback to it, every exec probe would otherwise fail.
func moveAppArmorProfile(bundle string, oci *specs.Spec) error {
	name := oci.Process.ApparmorProfile
	if name == "" {
		return nil
	}
	if err := atomicfile.WriteUnsynced(filepath.Join(bundle, appArmorFile), []byte(name)); err != nil {
		return err
	}

	oci.Process.ApparmorProfile = ""
	return writeJSON(filepath.Join(bundle, "config.json"), oci, atomicfile.WriteUnsynced)
}

// confineExec gives a command the profile with which the container in bundle was started.
func (a *appArmor) confineExec(bundle string, p *specs.Process) error {
	name, err := os.ReadFile(filepath.Join(bundle, appArmorFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}

	p.ApparmorProfile, err = a.resolve(string(name))
	return err
}

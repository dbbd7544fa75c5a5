package runc

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"

	specs "github.com/opencontainers/runtime-spec/specs-go"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/network"
	"github.com/skein-dev/skein/runtime/shim"
)

// Containers that share a PID namespace need an init process that outlives all of them: a pause
// process, as in Kubernetes. The pause process runs under runc as an unprivileged user without
// capabilities. It sees only its own binary, and the processes that share its namespace cannot
// inspect it. If the pause process exits, all of those processes are killed, and the next container
// start creates a new pause process.

const (
	pauseUser = 65535
	pausePIDs = 64 // only for threads; the pause process starts no other processes
	pausePath = "/" + shim.PauseCommand
)

func pauseID(pod string) string { return pod + ".holder" }

func (d *Driver) pauseCgroup(pod string) string { return filepath.Join(d.podCgroup(pod), "holder") }

func (d *Driver) pauseBundle(pod string) string { return filepath.Join(d.sharedDir(pod), "holder") }

// pauseRoot returns the root directory of all pause processes. It is on one of the driver's own
// mounts, because many hosts mount /run with noexec.
func (d *Driver) pauseRoot() string { return filepath.Join(d.cfg.RunDir, "hold", "root") }

// pauseProcess returns a Pod's pause process, and reports whether it is alive and owns the Pod's
// PID namespace.
func (d *Driver) pauseProcess(pod string) (process, bool) {
	var p process
	if err := readJSON(filepath.Join(d.podDir(pod), pauseFile), &p); err != nil {
		return p, false
	}
	stat, err := p.key().Stat()
	return p, err == nil && stat.State != 'Z' && d.namespaces.Same(pod, network.PID, pidNamespace(p.PID))
}

func pidNamespace(pid int) string { return "/proc/" + strconv.Itoa(pid) + "/ns/pid" }

// ensurePause starts a pause process for a Pod that shares PIDs, unless one is running.
func (d *Driver) ensurePause(ctx context.Context, pod string) error {
	if _, ok := d.pauseProcess(pod); ok {
		return nil
	}
	defer d.pods.lock(pod)()
	s, err := d.sandbox(pod)
	if err != nil {
		return err
	}
	if _, ok := d.pauseProcess(pod); ok {
		return nil
	}
	if err := d.startPause(ctx, s); err != nil {
		return errors.Join(fmt.Errorf("start pause process for %s: %w", pod, err), d.removePause(pod))
	}
	return nil
}

func (d *Driver) startPause(ctx context.Context, s container.Sandbox) error {
	if err := d.removePause(s.Pod); err != nil {
		return err
	}
	if err := d.createPauseRoot(); err != nil {
		return err
	}
	bundle := d.pauseBundle(s.Pod)
	if err := os.MkdirAll(bundle, 0o700); err != nil {
		return err
	}
	oci, err := d.pauseSpec(s)
	if err != nil {
		return err
	}
	if err := writeJSON(filepath.Join(bundle, "config.json"), oci, atomicfile.WriteUnsynced); err != nil {
		return err
	}
	d.cfg.step("holder")
	ctx, cancel := context.WithTimeout(ctx, cleanupTimeout)
	defer cancel()
	abort := func() { d.groups.kill(d.pauseCgroup(s.Pod)) }
	if err := d.runc(ctx, abort, filepath.Join(bundle, "runc.log"), [3]*os.File{}, "run", "--detach", "--bundle", bundle, pauseID(s.Pod)); err != nil {
		return err
	}
	d.cfg.step("held")
	p, err := d.initProcess(pauseID(s.Pod))
	if err != nil {
		return err
	}
	if err := d.namespaces.Pin(s.Pod, network.PID, pidNamespace(p.PID)); err != nil {
		return err
	}
	if err := writeJSON(filepath.Join(d.podDir(s.Pod), pauseFile), p, atomicfile.WriteUnsynced); err != nil {
		return err
	}
	if _, ok := d.pauseProcess(s.Pod); !ok {
		return errors.New("the process exited immediately")
	}
	return nil
}

// createPauseRoot installs the pause binary as execute-only, which prevents other processes of the
// same user from inspecting the pause process.
func (d *Driver) createPauseRoot() error {
	if d.cfg.PauseProgram == nil {
		return errors.New("this node has no pause binary")
	}
	path := filepath.Join(d.pauseRoot(), pausePath)
	if _, err := os.Stat(path); err == nil && d.pauseInstalled.Load() {
		return nil
	}
	for _, dir := range []string{"", "proc", "dev"} {
		if err := os.MkdirAll(filepath.Join(d.pauseRoot(), dir), 0o755); err != nil {
			return err
		}
	}
	program, err := d.cfg.PauseProgram()
	if err != nil {
		return err
	}
	if err := atomicfile.WriteUnsynced(path, program); err != nil { // running processes keep the old file
		return err
	}
	d.pauseInstalled.Store(true)
	return os.Chmod(path, 0o111)
}

func (d *Driver) pauseSpec(s container.Sandbox) (*specs.Spec, error) {
	filter, err := d.host.profiles.get(nil)
	if err != nil {
		return nil, err
	}
	oom := max(-998, d.host.oomFloor)
	threads := int64(pausePIDs)
	out := &specs.Spec{
		Version: specs.Version,
		Root:    &specs.Root{Path: d.pauseRoot(), Readonly: true},
		Process: &specs.Process{
			User: specs.User{UID: pauseUser, GID: pauseUser}, Args: []string{pausePath, shim.PauseCommand}, Cwd: "/",
			Env:          []string{"GOMAXPROCS=1"},
			Capabilities: &specs.LinuxCapabilities{}, NoNewPrivileges: true, OOMScoreAdj: &oom,
			Scheduler: &specs.Scheduler{Policy: specs.SchedOther},
		},
		Mounts: []specs.Mount{
			{Destination: "/proc", Type: "proc", Source: "proc", Options: []string{"nosuid", "noexec", "nodev"}},
			{Destination: "/dev", Type: "tmpfs", Source: "tmpfs", Options: []string{"nosuid", "noexec", "size=64k"}},
		},
		Linux: &specs.Linux{
			CgroupsPath: d.pauseCgroup(s.Pod),
			Resources:   &specs.LinuxResources{Devices: []specs.LinuxDeviceCgroup{{Access: "rwm"}}, Pids: &specs.LinuxPids{Limit: &threads}},
			Namespaces: []specs.LinuxNamespace{
				{Type: specs.PIDNamespace},
				{Type: specs.MountNamespace},
				{Type: specs.IPCNamespace, Path: d.namespaces.Path(s.Pod, network.IPC)},
				{Type: specs.UTSNamespace, Path: d.namespaces.Path(s.Pod, network.UTS)},
			},
			Seccomp: filter, MaskedPaths: maskedPaths, ReadonlyPaths: readonlyPaths,
		},
	}
	net := specs.LinuxNamespace{Type: specs.NetworkNamespace} // a new namespace if the Pod uses the host network
	if !s.HostNetwork {
		net.Path = d.namespaces.Path(s.Pod, network.Net)
	}
	out.Linux.Namespaces = append(out.Linux.Namespaces, net)
	if d.host.unified {
		out.Linux.Namespaces = append(out.Linux.Namespaces, specs.LinuxNamespace{Type: specs.CgroupNamespace})
	}
	return out, nil
}

// removePause kills a Pod's pause process, and with it every process left in the Pod's PID
// namespace. It can clean up a start that was interrupted at any point.
func (d *Driver) removePause(pod string) error {
	d.groups.kill(d.pauseCgroup(pod))
	return errors.Join(
		d.groups.remove(d.pauseCgroup(pod)), os.RemoveAll(filepath.Join(d.runcRoot(), pauseID(pod))), os.RemoveAll(d.pauseBundle(pod)),
		ignoreMissing(os.Remove(filepath.Join(d.podDir(pod), pauseFile))),
	)
}

// sharesPIDs reports whether a Pod's containers share a PID namespace with each other or with the
// host. In that case the exit of a container's main process does not kill the container's other
// processes.
func (d *Driver) sharesPIDs(pod string) bool {
	s, err := d.sandbox(pod)
	return err == nil && (s.SharePIDs || s.HostPIDs)
}

// execPIDs returns the PIDs of the exec commands that agents have recorded.
func (d *Driver) execPIDs() map[int]bool {
	out := map[int]bool{}
	files, _ := filepath.Glob(filepath.Join(d.cfg.RunDir, "exec", "*", "pid"))
	for _, f := range files {
		if pid, err := shim.ReadPID(f); err == nil {
			out[pid] = true
		}
	}
	return out
}

// hostShm is the host's shared memory directory.
const hostShm = "/dev/shm"

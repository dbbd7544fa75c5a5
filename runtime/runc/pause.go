package runc

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"

	specs "github.com/opencontainers/runtime-spec/specs-go"

	"github.com/skein-dev/skein/internal/atomicfile"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/network"
	"github.com/skein-dev/skein/runtime/shim"
)

// Containers that share processes need a first one that outlives each of them:
// a pause process, as with Kubernetes. It runs under runc with nothing but its own
// program to see, as nobody, without capabilities, and cannot be read by who
// shares its namespace. When it ends, so do all who share it, and the next start
// makes another.

const (
	pauseUser = 65535
	pausePIDs = 64 // threads; it starts no process
	pausePath = "/" + shim.PauseVerb
)

func pauseID(pod string) string { return pod + ".holder" }

func (d *Driver) pauseCgroup(pod string) string { return filepath.Join(d.podCgroup(pod), "holder") }

func (d *Driver) pauseBundle(pod string) string { return filepath.Join(d.shared(pod), "holder") }

// pauseRoot is the root of all pause processes. It is in a file system of the driver's
// own: many machines mount /run without the right to execute.
func (d *Driver) pauseRoot() string { return filepath.Join(d.cfg.RunDir, "hold", "root") }

// pauseProcess is a Pod's, if it lives and the Pod's namespace is its own.
func (d *Driver) pauseProcess(pod string) (process, bool) {
	var p process
	if err := readJSON(filepath.Join(d.podDir(pod), pauseFile), &p); err != nil {
		return p, false
	}
	stat, err := p.key().Stat()
	return p, err == nil && stat.State != 'Z' && d.namespaces.Same(pod, network.PID, pidNamespace(p.PID))
}

func pidNamespace(pid int) string { return "/proc/" + strconv.Itoa(pid) + "/ns/pid" }

// ensurePause sees to it that a Pod whose containers share processes has a pause process.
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
		return errors.Join(fmt.Errorf("hold the processes of %s together: %w", pod, err), d.removePause(pod))
	}
	return nil
}

func (d *Driver) startPause(ctx context.Context, s container.Sandbox) error {
	if err := d.removePause(s.Pod); err != nil {
		return err
	}
	if err := d.makePauseRoot(); err != nil {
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
	ctx, cancel := context.WithTimeout(ctx, undoPatience)
	defer cancel()
	abort := func() { d.groups.kill(d.pauseCgroup(s.Pod)) }
	if err := d.runc(ctx, abort, filepath.Join(bundle, "runc.log"), [3]*os.File{}, "run", "--detach", "--bundle", bundle, pauseID(s.Pod)); err != nil {
		return err
	}
	d.cfg.step("held")
	p, err := d.started(pauseID(s.Pod))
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
		return errors.New("it ended at once")
	}
	return nil
}

// makePauseRoot writes the program, which can be executed and not be read: so
// no process of the same user looks into it.
func (d *Driver) makePauseRoot() error {
	if d.cfg.PauseProgram == nil {
		return errors.New("this machine has no program to do so")
	}
	path := filepath.Join(d.pauseRoot(), pausePath)
	if _, err := os.Stat(path); err == nil && d.pauseMade.Load() {
		return nil
	}
	for _, dir := range []string{"", "proc", "dev"} {
		if err := os.MkdirAll(filepath.Join(d.pauseRoot(), dir), 0o755); err != nil { //nolint:gosec // in a folder of root's
			return err
		}
	}
	program, err := d.cfg.PauseProgram()
	if err != nil {
		return err
	}
	if err := atomicfile.WriteUnsynced(path, program); err != nil { // one that runs keeps its own
		return err
	}
	d.pauseMade.Store(true)
	return os.Chmod(path, 0o111) //nolint:gosec // for nobody to read
}

func (d *Driver) pauseSpec(s container.Sandbox) (*specs.Spec, error) {
	filter, err := d.host.profiles.get(nil)
	if err != nil {
		return nil, err
	}
	oom, threads := max(-998, d.host.oomFloor), int64(pausePIDs)
	out := &specs.Spec{
		Version: specs.Version,
		Root:    &specs.Root{Path: d.pauseRoot(), Readonly: true},
		Process: &specs.Process{
			User: specs.User{UID: pauseUser, GID: pauseUser}, Args: []string{pausePath, shim.PauseVerb}, Cwd: "/",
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
	net := specs.LinuxNamespace{Type: specs.NetworkNamespace} // one of its own, where the Pod has the machine's
	if !s.HostNetwork {
		net.Path = d.namespaces.Path(s.Pod, network.Net)
	}
	out.Linux.Namespaces = append(out.Linux.Namespaces, net)
	if d.host.unified {
		out.Linux.Namespaces = append(out.Linux.Namespaces, specs.LinuxNamespace{Type: specs.CgroupNamespace})
	}
	return out, nil
}

// removePause ends what holds a Pod's processes together, and with it all that
// is left of those, from whatever point a start was broken off at.
func (d *Driver) removePause(pod string) error {
	d.groups.kill(d.pauseCgroup(pod))
	return errors.Join(
		d.groups.remove(d.pauseCgroup(pod)), os.RemoveAll(filepath.Join(d.runcRoot(), pauseID(pod))), os.RemoveAll(d.pauseBundle(pod)),
		ignoreMissing(os.Remove(filepath.Join(d.podDir(pod), pauseFile))),
	)
}

// shareProcesses tells whether the containers of a Pod have no namespace of
// processes each: then the end of one's first process does not end the others.
func (d *Driver) shareProcesses(pod string) bool {
	s, err := d.sandbox(pod)
	return err == nil && (s.SharePIDs || s.HostPIDs)
}

// noted lists the programs that agents have run inside containers, by pid.
func (d *Driver) noted() map[int]bool {
	out := map[int]bool{}
	files, _ := filepath.Glob(filepath.Join(d.cfg.RunDir, "exec", "*", "pid"))
	for _, f := range files {
		if pid, err := shim.ReadPID(f); err == nil {
			out[pid] = true
		}
	}
	return out
}

// hostShm is where the machine shares memory.
const hostShm = "/dev/shm"

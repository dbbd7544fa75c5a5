package runc

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	specs "github.com/opencontainers/runtime-spec/specs-go"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/network"
	"github.com/skein-dev/skein/runtime/runc/server"
	"github.com/skein-dev/skein/runtime/shim"
)

const (
	shimLogTimeout = 5 * time.Second  // for the shim to open a container's log
	cleanupTimeout = 10 * time.Second // for cleanup after ctx is done
)

// Start starts a container in its Pod's sandbox and returns once its process is running.
func (d *Driver) Start(ctx context.Context, spec container.Spec) (err error) {
	if err := checkID(spec.ID); err != nil {
		return err
	}
	spec.Sandbox.Pod = spec.ID.Pod
	if s, err := d.sandbox(spec.ID.Pod); err == nil && s.SharePIDs && d.instance(spec.ID) == nil {
		if err := d.ensurePause(ctx, spec.ID.Pod); err != nil {
			return fmt.Errorf("start %s: %w", spec.ID, err)
		}
	}
	defer d.pods.rlock(spec.ID.Pod)()
	defer d.ids.lock(spec.ID)()
	if d.instance(spec.ID) != nil {
		return nil
	}
	sandbox, err := d.sandbox(spec.ID.Pod)
	if err != nil {
		return fmt.Errorf("start %s: %w", spec.ID, err)
	}
	spec.Sandbox = sandbox
	defer func() {
		if err != nil {
			err = errors.Join(fmt.Errorf("start %s: %w", spec.ID, err), d.undo(spec.ID))
		}
	}()
	if d.hasLeftovers(spec.ID) {
		if err := d.clear(spec.ID); err != nil {
			return err
		}
	}
	return d.start(ctx, spec)
}

// hasLeftovers reports whether an interrupted start may have left anything behind. It checks the
// container directory and the bundle, because they are created first and removed last.
func (d *Driver) hasLeftovers(id container.ID) bool {
	return slices.ContainsFunc([]string{d.containerDir(id), d.bundle(id)}, func(dir string) bool {
		_, err := os.Lstat(dir)
		return !errors.Is(err, fs.ErrNotExist)
	})
}

// undo rolls back a failed start.
func (d *Driver) undo(id container.ID) error {
	return errors.Join(d.clear(id), os.RemoveAll(d.containerDir(id)))
}

func (d *Driver) start(ctx context.Context, spec container.Spec) error {
	id := spec.ID
	if err := os.MkdirAll(d.containerDir(id), 0o700); err != nil {
		return err
	}
	if err := writeJSON(filepath.Join(d.containerDir(id), specFile), redacted(spec), atomicfile.WriteUnsynced); err != nil {
		return err
	}
	d.cfg.step("spec")
	streams, err := d.shim.OpenLog(id.String(), shim.LogOptions{Limit: spec.LogLimit, Input: spec.Stdin, Terminal: spec.TTY})
	if err != nil {
		return fmt.Errorf("create log: %w", err)
	}
	defer streams.Close()
	if base := d.userBase(id.Pod); base > 0 {
		// Make the user namespace's root the owner of the streams, so that it can pass ownership on
		// to the container's user. Programs need that to reopen their own output.
		for _, f := range streams {
			if f != nil {
				if err := f.Chown(int(base), int(base)); err != nil {
					return err
				}
			}
		}
	}
	d.cfg.step("output")
	if err := os.MkdirAll(d.rootfs(id), 0o700); err != nil {
		return err
	}
	if err := d.mountRoot(spec); err != nil {
		return err
	}
	if spec.DockerEnv {
		if err := createDockerEnv(d.rootfs(id)); err != nil {
			return err
		}
	}
	d.cfg.step("root")
	if err := d.createFiles(id, spec.Sandbox); err != nil {
		return fmt.Errorf("create /etc files and termination message file: %w", err)
	}
	d.cfg.step("message")
	volumes, err := d.createVolumes(spec)
	if err != nil {
		return temporarySpecError(err)
	}
	spec.Mounts = append(d.withTmpfsModes(spec), volumes...)
	d.cfg.step("volumes")
	var targetPIDs string
	if spec.PIDTarget != (container.ID{}) {
		f, err := d.openPIDNamespace(id.Pod, spec.PIDTarget)
		if err != nil {
			return err
		}
		defer f.Close()
		targetPIDs = fmt.Sprintf("%s/%d", descriptorDir(), f.Fd())
	}
	oci, err := d.ociSpec(spec, targetPIDs)
	if err != nil {
		return specError(err)
	}
	if err := chownMounts(spec.Mounts, oci.Process.User); err != nil {
		return err
	}
	if err := writeJSON(filepath.Join(d.bundle(id), "config.json"), oci, atomicfile.WriteUnsynced); err != nil {
		return err
	}
	if err := d.awaitShimLog(ctx, id); err != nil {
		return err
	}
	d.cfg.step("bundle")
	if err := d.launch(ctx, id, streams, spec.TTY); err != nil {
		return launchError(err)
	}
	d.cfg.step("run")
	if err := moveAppArmorProfile(d.bundle(id), oci); err != nil {
		return err
	}
	// runc creates the Pod's cgroup together with the Pod's first container.
	if err := d.groups.setWeight(d.podCgroup(id.Pod), podShares(spec.Sandbox.CPUShares)); err != nil {
		return fmt.Errorf("set the Pod's CPU weight: %w", err)
	}
	d.setNodeWeight()
	b, err := d.register(id, &spec)
	if err != nil {
		return err
	}
	d.detachRoot(id)
	d.put(b)
	return nil
}

// detachRoot unmounts a started container's root file system from the agent's mount namespace. The
// container has its own mount namespace by now, and every later container would otherwise get a
// copy of the mount.
func (d *Driver) detachRoot(id container.ID) {
	errs := []error{unmountAll(d.rootfs(id)), unmountVolumes(d.bundle(id))}
	if d.userBase(id.Pod) > 0 {
		errs = append(errs, unmountAll(d.exposedRoot(id))) // keep the directory: runc exec starts from there
	}
	if err := errors.Join(errs...); err != nil {
		d.log.Warn("failed to unmount container root from the host", "container", id, "err", err)
	}
}

// mountRoot mounts a container's root file system, ID-mapped if the Pod has a user namespace.
func (d *Driver) mountRoot(spec container.Spec) error {
	id := spec.ID
	if !spec.Sandbox.Users {
		return mountAll(spec.RootFS, d.rootfs(id))
	}
	userNS, err := os.Open(d.namespaces.Path(id.Pod, network.User))
	if err != nil {
		return err
	}
	defer userNS.Close()
	if err := mountIDMapped(spec.RootFS, d.rootfs(id), filepath.Join(d.bundle(id), "layers"), userNS, d.userBase(id.Pod)); err != nil {
		return err
	}
	d.cfg.step("mapped")
	return d.exposeRoot(id)
}

func (d *Driver) awaitShimLog(ctx context.Context, id container.ID) error {
	ctx, cancel := context.WithTimeout(ctx, shimLogTimeout)
	defer cancel()
	if err := d.shim.AwaitLog(ctx, id.String()); err != nil {
		return fmt.Errorf("wait for the shim to open the log: %w", err)
	}
	return nil
}

// launch runs runc, limiting the number of concurrent starts.
func (d *Driver) launch(ctx context.Context, id container.ID, streams shim.Streams, tty bool) error {
	select {
	case d.starts <- struct{}{}:
		defer func() { <-d.starts }()
	case <-ctx.Done():
		return ctx.Err()
	}
	args := []string{"run", "--detach", "--bundle", d.bundle(id)}
	if tty {
		dir, err := os.Open(d.shim.LogDir(id.String()))
		if err != nil {
			return err
		}
		defer dir.Close()
		// The shim receives the terminal. See launchTerminal for why the path goes through /proc.
		args = append(args, "--console-socket", fmt.Sprintf("/proc/%d/fd/%d/%s", os.Getpid(), dir.Fd(), shim.Console))
	}
	args = append(args, id.String())
	log := filepath.Join(d.bundle(id), "runc.log")
	abort := func() { d.groups.kill(d.cgroup(id)) }
	err := d.runc(ctx, abort, log, streams, args...)
	if !errors.Is(err, server.ErrExited) || ctx.Err() != nil || tty { // no retry with a terminal: the shim accepts only one
		return err
	}
	abort()
	if err := errors.Join(d.groups.remove(d.cgroup(id)), os.RemoveAll(d.runcDir(id))); err != nil {
		return err
	}
	return d.runcOnce(ctx, log, streams, args...)
}

// ociSpec builds and checks the OCI spec of a container whose root is mounted. targetPIDs is the
// path of the PID namespace of spec.PIDTarget, or empty.
func (d *Driver) ociSpec(spec container.Spec, targetPIDs string) (*specs.Spec, error) {
	id := spec.ID
	f := specInputs{
		Root: d.rootfs(id), Cgroup: d.cgroup(id), Shm: filepath.Join(d.sharedDir(id.Pod), "shm"), Files: dropUnmountable(d.etcMounts(id, spec.Sandbox), spec.Mounts),
		Namespaces: map[string]string{"ipc": d.namespaces.Path(id.Pod, network.IPC), "uts": d.namespaces.Path(id.Pod, network.UTS)},
		Unified:    d.host.unified, SwapLimit: d.host.swap, Weights: d.groups.hasCPU, NoFile: d.host.limits["nofile"], OOMFloor: d.host.oomFloor,
	}
	if spec.MessagePath != "" {
		f.Message = filepath.Join(d.messageDir(id), messageFile)
	}
	if !spec.Sandbox.HostNetwork {
		f.Namespaces["network"] = d.namespaces.Path(id.Pod, network.Net)
	}
	if spec.Sandbox.SharePIDs {
		f.Namespaces["pid"] = d.namespaces.Path(id.Pod, network.PID)
	}
	nsDirs := []string{filepath.Join(d.cfg.RunDir, "ns")}
	if targetPIDs != "" {
		f.Namespaces["pid"] = targetPIDs
		nsDirs = append(nsDirs, descriptorDir())
	}
	if spec.Sandbox.HostIPC {
		delete(f.Namespaces, "ipc")
		f.Shm = hostShm
	}
	if spec.Sandbox.Users {
		f.Root = d.exposedRoot(id)
		f.Users = d.userBase(id.Pod)
		f.Namespaces["user"] = d.namespaces.Path(id.Pod, network.User)
	}
	err := spec.Check()
	if err != nil {
		return nil, err
	}
	if spec.Resources, err = d.groups.supported(spec.Resources); err != nil {
		return nil, err
	}
	if err := checkUlimits(spec.Ulimits, d.host.limits); err != nil {
		return nil, err
	}
	if f.User, err = processUser(f.Root, spec); err != nil {
		return nil, err
	}
	if f.Caps, err = capabilities(spec.Security, d.host.caps); err != nil {
		return nil, err
	}
	switch {
	case spec.Security.Privileged:
		if f.Devices, err = devices(); err != nil {
			return nil, fmt.Errorf("list devices: %w", err)
		}
	case spec.Security.SeccompProfile != "":
		if f.Seccomp, err = localProfile(d.cfg.SeccompDir, spec.Security.SeccompProfile, f.Caps); err != nil {
			return nil, err
		}
	case !spec.Security.Unconfined:
		if f.Seccomp, err = d.host.profiles.get(f.Caps); err != nil {
			return nil, err
		}
	}
	if !spec.Security.Privileged {
		if f.DeviceRules, err = deviceRules(spec.Mounts); err != nil {
			return nil, err
		}
	}
	if f.AppArmor, err = d.appArmor.resolve(appArmorProfileOf(spec)); err != nil {
		return nil, err
	}
	oci := makeSpec(spec, f)
	if f.Users > 0 {
		mapVolumes(oci, spec, f.Users, d.volumesDir(id))
	}
	if err := checkSpec(oci, spec, d.host.caps, nsDirs); err != nil {
		return nil, fmt.Errorf("rejected by policy: %w", err)
	}
	if err := d.checkSources(oci, spec); err != nil {
		return nil, fmt.Errorf("rejected by policy: %w", err)
	}
	return oci, nil
}

// register records the process that runc has started and returns an instance for it.
func (d *Driver) register(id container.ID, spec *container.Spec) (*instance, error) {
	p, err := d.process(id)
	if err != nil {
		return nil, err
	}
	if err := d.recordProcess(id, p); err != nil {
		return nil, err
	}
	d.cfg.step("process")
	return d.newInstance(id, spec, p)
}

// process returns the init process of a container that runc has started.
func (d *Driver) process(id container.ID) (process, error) {
	p, err := d.initProcess(id.String())
	p.Sandbox = d.sandboxID(id.Pod)
	return p, err
}

// recordProcess records that a container has started.
func (d *Driver) recordProcess(id container.ID, p process) error {
	return writeJSON(filepath.Join(d.containerDir(id), processFile), p, atomicfile.WriteUnsynced)
}

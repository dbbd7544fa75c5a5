package runc

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/network"
	"github.com/skein-dev/skein/runtime/shim"
)

func instanceOf(id container.ID, spec *container.Spec, p process) *instance {
	return &instance{id: id, labels: spec.Labels, proc: p, allocation: spec.Resources.Allocation(), joinedPIDs: spec.PIDTarget != container.ID{}}
}

func (d *Driver) newInstance(id container.ID, spec *container.Spec, p process) (*instance, error) {
	b := instanceOf(id, spec, p)
	f, err := openPidfd(p.key())
	if err != nil && !errors.Is(err, shim.ErrNoProcess) {
		return nil, err
	}
	b.pidfd = f
	return b, nil
}

// adopt loads the containers and sandboxes of a previous driver and cleans up its unfinished
// operations. Corrupt files affect only the container or Pod that they belong to.
func (d *Driver) adopt() error {
	d.killOrphanedRuncs()
	d.beginBoot()
	if err := d.mountRuncRoot(); err != nil {
		return err
	}
	pods, err := d.podsOnDisk()
	if err != nil {
		return err
	}
	d.adoptUsers(pods)
	d.sweepUsers(pods)
	known := map[string]bool{}
	for _, pod := range pods {
		if s, err := d.sandbox(pod); err == nil && s.Pod == pod {
			d.cacheSandbox(s)
		}
		ids, err := d.containersOnDisk(pod)
		if err != nil {
			d.log.Error("failed to list the Pod's containers", "uid", pod, "err", err)
		}
		for _, id := range ids {
			b, err := d.adoptOne(id)
			if err != nil {
				return fmt.Errorf("adopt %s: %w", id, err)
			}
			if b != nil {
				known[id.String()] = true
				d.index(b)
				d.detachRoot(id) // in case the previous agent was killed before detaching, or was an older build
			}
		}
	}
	d.killStaleExecs()
	d.sweepExits(0)
	if err := d.sweep(known); err != nil {
		d.log.Warn("failed to remove orphaned files", "err", err)
	}
	return nil
}

// beginBoot deletes runc's state from a previous boot. The processes of that boot no longer exist,
// and a power failure may have left the state files empty.
func (d *Driver) beginBoot() {
	boot := shim.BootID()
	path := filepath.Join(d.cfg.RunDir, bootFile)
	recorded, err := os.ReadFile(path)
	if boot == "" || err == nil && string(recorded) == boot {
		return
	}
	// Keep the state if the boot file is missing: an agent that did not write one may have left
	// running containers.
	if !errors.Is(err, fs.ErrNotExist) {
		err = errors.Join(unmountAll(d.runcRoot()), os.RemoveAll(d.runcRoot()))
	}
	if err = errors.Join(ignoreMissing(err), atomicfile.WriteUnsynced(path, []byte(boot))); err != nil {
		d.log.Warn("failed to remove runc state from a previous boot", "err", err)
	}
}

// mountRuncRoot mounts a tmpfs for runc's state, unless that would hide state left by an older
// build.
func (d *Driver) mountRuncRoot() error {
	if err := os.MkdirAll(d.runcRoot(), 0o700); err != nil {
		return err
	}
	if entries, err := os.ReadDir(d.runcRoot()); err != nil || len(entries) > 0 {
		return err
	}
	return network.MountPrivate(d.runcRoot())
}

// adoptOne adopts one container directory. An unfinished start is adopted if the container's
// program is running or has run. Otherwise the start is rolled back, so that the next Start begins
// from scratch, and adoptOne returns nil. A container whose essential files were lost is rolled
// back too. An error indicates a problem with the host, not with the container.
func (d *Driver) adoptOne(id container.ID) (*instance, error) {
	var spec container.Spec
	var p process
	errSpec := readJSON(filepath.Join(d.containerDir(id), specFile), &spec)
	errProcess := readJSON(filepath.Join(d.containerDir(id), processFile), &p)
	if errSpec == nil && errProcess != nil && d.launched(id) {
		if p, errProcess = d.process(id); errProcess == nil {
			if err := d.recordProcess(id, p); err != nil { // for the next driver
				d.log.Warn("failed to record the container's process", "container", id, "err", err)
			}
		}
	}
	if errSpec != nil || errProcess != nil {
		d.log.Info("cleaning up an interrupted container start", "container", id, "err", errors.Join(errSpec, errProcess))
		if err := d.undo(id); err != nil {
			// The cleanup is retried when the Pod is removed. A failure here must not prevent the
			// other containers from being adopted.
			d.log.Error("failed to clean up an interrupted container start", "container", id, "err", err)
		}
		return nil, nil
	}
	var e exit
	if err := readJSON(filepath.Join(d.containerDir(id), exitFile), &e); err == nil {
		b := instanceOf(id, &spec, p)
		b.exit = &e
		b.stale = d.stale(id, p)
		return b, nil
	}
	b, err := d.newInstance(id, &spec, p)
	if b != nil {
		b.stale = d.stale(id, p)
	}
	if spec.Resources.CPUShares == 0 { // older agents left the kernel's default weight, which equals one core
		if err := d.groups.setWeight(d.cgroup(id), minShares); err != nil {
			d.log.Warn("failed to reset the container's CPU weight", "container", id, "err", err)
		}
	}
	return b, err
}

// stale reports whether the container's sandbox no longer exists, as after a reboot.
func (d *Driver) stale(id container.ID, p process) bool {
	return p.Boot != shim.BootID() || p.Sandbox != "" && p.Sandbox != d.sandboxID(id.Pod)
}

// launched reports whether runc has started the container's program. Until then runc's init blocks
// on a FIFO in runc's state directory.
func (d *Driver) launched(id container.ID) bool {
	if _, err := os.Stat(filepath.Join(d.runcDir(id), "state.json")); err != nil {
		return false
	}
	if _, err := os.Lstat(filepath.Join(d.runcDir(id), "exec.fifo")); err != nil {
		return true
	}
	// The FIFO still exists, but runc may have died after releasing init and before removing it.
	p, err := d.initProcess(id.String())
	if err != nil {
		return false
	}
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", p.PID))
	return err == nil && len(text) > 0 && !bytes.Equal(text, []byte("runc\x00init\x00"))
}

// sweep removes the bundles and logs of unknown containers.
func (d *Driver) sweep(known map[string]bool) error {
	bundles, err := os.ReadDir(filepath.Join(d.cfg.RunDir, "bundles"))
	if err != nil {
		return err
	}
	for _, e := range bundles {
		if known[e.Name()] {
			continue
		}
		dir := filepath.Join(d.cfg.RunDir, "bundles", e.Name())
		if err := errors.Join(unmountAll(filepath.Join(dir, "layers")), unmountAll(filepath.Join(dir, "rootfs")), unmountAll(filepath.Join(dir, "message")), unmountVolumes(dir)); err != nil {
			return err
		}
		if err := os.RemoveAll(dir); err != nil {
			return err
		}
	}
	logs, err := d.shim.ListLogs()
	if err != nil {
		return err
	}
	for _, id := range logs {
		if !known[id] {
			if err := d.shim.RemoveLog(id); err != nil {
				return err
			}
		}
	}
	return nil
}

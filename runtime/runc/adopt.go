package runc

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/skein-dev/skein/internal/atomicfile"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/shim"
)

func (d *Driver) newInstance(id container.ID, labels map[string]string, p process) (*instance, error) {
	b := &instance{id: id, labels: labels, proc: p}
	f, err := openPidfd(p.key())
	if err != nil && !errors.Is(err, shim.ErrNoProcess) {
		return nil, err
	}
	b.pidfd = f
	return b, nil
}

// adopt makes known what an earlier driver has left, and clears away what it
// did not finish. What is broken on the disk costs the container or the Pod that it
// is of, never the others.
func (d *Driver) adopt() error {
	d.endRuncs()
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
			d.keepSandbox(s)
		}
		ids, err := d.containersOnDisk(pod)
		if err != nil {
			d.log.Error("the containers of a Pod cannot be listed", "uid", pod, "err", err)
		}
		for _, id := range ids {
			b, err := d.adoptOne(id)
			if err != nil {
				return fmt.Errorf("adopt %s: %w", id, err)
			}
			if b != nil {
				known[id.String()] = true
				d.index(b)
				d.detachRoot(id) // where the earlier agent was killed before, or was an older one
			}
		}
	}
	d.endExecs()
	d.sweepExits(0)
	if err := d.sweep(known); err != nil {
		d.log.Warn("something of nobody's is left", "err", err)
	}
	return nil
}

// beginBoot forgets what runc has noted in an earlier boot: none of its processes is
// there, and what a loss of power has left of its files may be empty.
func (d *Driver) beginBoot() {
	boot := shim.BootID()
	path := filepath.Join(d.cfg.RunDir, bootFile)
	have, err := os.ReadFile(path)
	if boot == "" || err == nil && string(have) == boot {
		return
	}
	// An agent that wrote no such file may have left containers that run.
	if !errors.Is(err, fs.ErrNotExist) {
		err = errors.Join(unmountAll(d.runcRoot()), os.RemoveAll(d.runcRoot()))
	}
	if err = errors.Join(ignoreMissing(err), atomicfile.WriteUnsynced(path, []byte(boot))); err != nil {
		d.log.Warn("what runc has noted in an earlier boot may be left", "err", err)
	}
}

// mountRuncRoot keeps runc's state in memory, unless that would hide what an earlier build has there.
func (d *Driver) mountRuncRoot() error {
	if err := os.MkdirAll(d.runcRoot(), 0o700); err != nil {
		return err
	}
	if entries, err := os.ReadDir(d.runcRoot()); err != nil || len(entries) > 0 {
		return err
	}
	return private(d.runcRoot())
}

// adoptOne looks at one folder. A start that was not finished is adopted if the
// container's own program runs, or has run; else it is cleared away, and the
// next Start begins anew; then there is no instance. So is one of which the disk has
// lost what is needed to go on with it. An error is the machine's, not the container's.
func (d *Driver) adoptOne(id container.ID) (*instance, error) {
	var spec container.Spec
	var p process
	errSpec := readJSON(filepath.Join(d.containerDir(id), specFile), &spec)
	errProcess := readJSON(filepath.Join(d.containerDir(id), processFile), &p)
	if errSpec == nil && errProcess != nil && d.launched(id) {
		if p, errProcess = d.process(id); errProcess == nil {
			if err := d.note(id, p); err != nil { // the next driver finds it as we did
				d.log.Warn("the process of a container cannot be written down", "container", id, "err", err)
			}
		}
	}
	if errSpec != nil || errProcess != nil {
		d.log.Info("a start that was broken off is cleared away", "container", id, "err", errors.Join(errSpec, errProcess))
		if err := d.undo(id); err != nil {
			// Its Pod's removal tries again. The rest must not wait for it.
			d.log.Error("a start that was broken off left something behind", "container", id, "err", err)
		}
		return nil, nil
	}
	var e exit
	if err := readJSON(filepath.Join(d.containerDir(id), exitFile), &e); err == nil {
		return &instance{id: id, labels: spec.Labels, proc: p, exit: &e, stale: d.stale(id, p)}, nil
	}
	b, err := d.newInstance(id, spec.Labels, p)
	if b != nil {
		b.stale = d.stale(id, p)
	}
	if spec.Resources.CPUShares == 0 { // an older agent left it what the kernel gives: as much as a core
		if err := d.groups.weigh(d.cgroup(id), minShares); err != nil {
			d.log.Warn("a container keeps a weight that it has not asked for", "container", id, "err", err)
		}
	}
	return b, err
}

// stale tells whether the sandbox that a container ran in is no more: the machine
// was started anew since.
func (d *Driver) stale(id container.ID, p process) bool {
	return p.Boot != shim.BootID() || p.Sandbox != "" && p.Sandbox != d.birth(id.Pod)
}

// launched says whether runc has let go the container's program. Before that
// its init waits at a FIFO in runc's folder.
func (d *Driver) launched(id container.ID) bool {
	if _, err := os.Stat(filepath.Join(d.runcDir(id), "state.json")); err != nil {
		return false
	}
	if _, err := os.Lstat(filepath.Join(d.runcDir(id), "exec.fifo")); err != nil {
		return true
	}
	// runc died between letting it go and removing the FIFO, or before both.
	p, err := d.started(id.String())
	if err != nil {
		return false
	}
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", p.PID))
	return err == nil && len(text) > 0 && !bytes.Equal(text, []byte("runc\x00init\x00"))
}

// sweep removes what belongs to no container that is known.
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

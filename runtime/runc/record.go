package runc

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/shim"
)

// Files in Config.StateDir:
//
//	POD/sandbox.json               the sandbox
//	POD/holder.json                the pause process of a shared PID namespace
//	POD/NAME.ATTEMPT/spec.json     the spec; on its own, it marks an unfinished start
//	POD/NAME.ATTEMPT/process.json  written when the container has started
//	POD/NAME.ATTEMPT/exit.json     written when the container has exited
const (
	sandboxFile = "sandbox.json"
	pauseFile   = "holder.json"
	specFile    = "spec.json"
	processFile = "process.json"
	exitFile    = "exit.json"
)

// bootFile holds the ID of the boot to which the contents of Config.RunDir belong.
const bootFile = "boot"

// A process identifies a container's init process.
type process struct {
	PID     int       `json:"pid"`
	Start   uint64    `json:"start"` // ticks since boot
	Boot    string    `json:"boot"`
	Sandbox string    `json:"sandbox,omitempty"` // result of sandboxID at start
	Started time.Time `json:"started"`
}

func (p process) key() shim.Process {
	return shim.Process{PID: p.PID, Start: p.Start, Boot: p.Boot}
}

// An exit records how a container exited. It is written once.
type exit struct {
	Code      int       `json:"code"` // -1 if unknown
	Signal    int       `json:"signal,omitempty"`
	OOMKilled bool      `json:"oomKilled,omitempty"`
	LeaseLost bool      `json:"leaseLost,omitempty"`
	Message   string    `json:"message,omitempty"`
	Finished  time.Time `json:"finished"`
}

func (d *Driver) podDir(pod string) string { return filepath.Join(d.cfg.StateDir, pod) }

func (d *Driver) containerDir(id container.ID) string {
	return filepath.Join(d.podDir(id.Pod), id.Name+"."+strconv.Itoa(id.Attempt))
}

func (d *Driver) bundle(id container.ID) string {
	return filepath.Join(d.cfg.RunDir, "bundles", id.String())
}

func (d *Driver) rootfs(id container.ID) string { return filepath.Join(d.bundle(id), "rootfs") }

// runcDir returns runc's state directory for a container.
func (d *Driver) runcDir(id container.ID) string { return filepath.Join(d.runcRoot(), id.String()) }

func (d *Driver) runcRoot() string { return filepath.Join(d.cfg.RunDir, "runc") }

// sharedDir returns the directory of the files that a Pod's containers share.
func (d *Driver) sharedDir(pod string) string { return filepath.Join(d.cfg.RunDir, "pods", pod) }

// cgroup returns a container's cgroup path, relative to the root of each hierarchy.
func (d *Driver) cgroup(id container.ID) string {
	return filepath.Join(d.podCgroup(id.Pod), id.Name+"."+strconv.Itoa(id.Attempt))
}

func (d *Driver) podCgroup(pod string) string { return filepath.Join(d.cfg.CgroupParent, pod) }

func readJSON(path string, v any) error {
	text, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	if err := json.Unmarshal(text, v); err != nil {
		return fmt.Errorf("read %s: %w", path, err)
	}
	return nil
}

func writeJSON(path string, v any, write func(string, []byte) error) error {
	text, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return write(path, text)
}

// sync makes the records of a started container durable, so that its restart count and logs are
// found after a power failure. Start does not wait for it.
func (d *Driver) sync(b *instance) {
	pod := d.podDir(b.id.Pod)
	dir := d.containerDir(b.id)
	for _, path := range []string{
		filepath.Join(dir, specFile), filepath.Join(dir, processFile), dir, filepath.Join(pod, sandboxFile), pod, d.cfg.StateDir,
	} {
		if err := syncPath(path); err != nil && !errors.Is(err, fs.ErrNotExist) { // may have been removed
			d.log.Warn("failed to sync container record; it may be lost in a power failure", "container", b.id, "err", err)
			return
		}
	}
}

func syncPath(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}

// checkID rejects IDs that are not valid file names or that could collide with another container's.
func checkID(id container.ID) error {
	if err := checkPod(id.Pod); err != nil {
		return err
	}
	if !validName(id.Name) || strings.Contains(id.Name, ".") || id.Attempt < 0 {
		return fmt.Errorf("invalid container name %q or attempt %d", id.Name, id.Attempt)
	}
	return nil
}

func checkPod(pod string) error {
	if !validName(pod) {
		return fmt.Errorf("invalid Pod UID %q", pod)
	}
	return nil
}

func validName(name string) bool {
	const letters = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789"
	return name != "" && len(name) <= 128 && strings.Trim(name, letters+"-_.") == "" && strings.Contains(letters, name[:1])
}

// podsOnDisk returns the Pods that have a state directory.
func (d *Driver) podsOnDisk() ([]string, error) {
	entries, err := os.ReadDir(d.cfg.StateDir)
	if err != nil {
		return nil, err
	}
	var out []string
	for _, e := range entries {
		if e.IsDir() && checkPod(e.Name()) == nil {
			out = append(out, e.Name())
		}
	}
	return out, nil
}

// containersOnDisk returns a Pod's containers that have a state directory.
func (d *Driver) containersOnDisk(pod string) ([]container.ID, error) {
	entries, err := os.ReadDir(d.podDir(pod))
	if err != nil {
		return nil, ignoreMissing(err)
	}
	var out []container.ID
	for _, e := range entries {
		name, attempt, ok := strings.Cut(e.Name(), ".")
		n, err := strconv.Atoi(attempt)
		id := container.ID{Pod: pod, Name: name, Attempt: n}
		if e.IsDir() && ok && err == nil && checkID(id) == nil {
			out = append(out, id)
		}
	}
	return out, nil
}

func ignoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

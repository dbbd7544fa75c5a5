package shim

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"
	"unsafe"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
)

// A Lease limits how long a Pod's processes may run. The shim itself freezes and kills the
// processes, so the lease is enforced even if the agent dies.
//
// A Lease is stored in memory/leases/POD, because a failing or hung disk must not kill running
// Pods. If the shim is too old to read that directory, the lease is stored on disk in leases/POD.
// The first line holds the boot ID and the freeze and kill times in nanoseconds since boot. The
// Pod's cgroups follow, one per line, starting with the cgroup used for freezing. The file is
// always replaced atomically.
type Lease struct {
	Boot         string
	Freeze, Kill time.Duration // since boot, on CLOCK_BOOTTIME
	// Groups are cgroup directories. If the first directory has a "cgroup.freeze" or
	// "freezer.state" file, that file is used to freeze the Pod. Otherwise the Pod's processes are
	// stopped individually.
	Groups []string
}

// Leases returns the on-disk lease directory.
func (d Dir) Leases() string { return d.join("leases") }

// MemoryLeases returns the in-memory lease directory, which is created with the first lease.
func (d Dir) MemoryLeases() string { return filepath.Join(d.Memory(), "leases") }

// SinceBoot reads CLOCK_BOOTTIME, which advances during suspend and is not affected by changes to
// the wall clock.
func SinceBoot() time.Duration {
	const bootTime = 7
	var ts syscall.Timespec
	_, _, _ = syscall.Syscall(syscall.SYS_CLOCK_GETTIME, bootTime, uintptr(unsafe.Pointer(&ts)), 0)
	return time.Duration(ts.Nano())
}

func (l Lease) encode() []byte {
	return []byte(l.Boot + " " + strconv.FormatInt(int64(l.Freeze), 10) + " " + strconv.FormatInt(int64(l.Kill), 10) + "\n" +
		strings.Join(l.Groups, "\n") + "\n")
}

// WriteLease sets or renews the lease of a Pod.
func (d Dir) WriteLease(pod string, l Lease) error {
	onDisk := filepath.Join(d.Leases(), pod)
	if !exists(d.Memory()) {
		return atomicfile.WriteUnsynced(onDisk, l.encode())
	}
	if err := os.MkdirAll(d.MemoryLeases(), 0o700); err != nil {
		return err
	}
	err := atomicfile.WriteUnsynced(filepath.Join(d.MemoryLeases(), pod), l.encode())
	if exists(onDisk) { // written by a previous agent
		_ = os.Remove(onDisk) // if this fails, ReadLease picks the lease that expires later
	}
	return err
}

// MirrorSuffix follows the Pod's UID in the name of the lease that its mirrored volumes impose. The
// mirror process writes that lease, in memory. A Pod may have both kinds.
const MirrorSuffix = ".mirror"

func (d Dir) mirrorLease(pod string) string { return filepath.Join(d.MemoryLeases(), pod+MirrorSuffix) }

// WriteMirrorLease sets or renews the lease that a Pod's mirrored volumes impose.
func (d Dir) WriteMirrorLease(pod string, l Lease) error {
	if err := os.MkdirAll(d.MemoryLeases(), 0o700); err != nil {
		return err
	}
	return atomicfile.WriteUnsynced(d.mirrorLease(pod), l.encode())
}

// HasMirrorLease reports whether WriteMirrorLease was called for a Pod, and the lease still exists.
func (d Dir) HasMirrorLease(pod string) bool { return exists(d.mirrorLease(pod)) }

// RemoveMirrorLease deletes the lease that WriteMirrorLease wrote.
func (d Dir) RemoveMirrorLease(pod string) error { return remove(d.mirrorLease(pod)) }

// MirrorLeases returns the leases that mirrored volumes impose, by Pod UID.
func (d Dir) MirrorLeases() map[string]Lease {
	out := map[string]Lease{}
	entries, _ := os.ReadDir(d.MemoryLeases()) // may not exist yet
	for _, e := range entries {
		if pod, ok := strings.CutSuffix(e.Name(), MirrorSuffix); ok {
			if l, err := readLease(d.mirrorLease(pod)); err == nil {
				out[pod] = l
			}
		}
	}
	return out
}

// ReadLease reads the limits of a Pod. If the Pod has both kinds of lease, the earlier limits apply.
func (d Dir) ReadLease(pod string) (Lease, error) {
	granted, err := d.readGrantedLease(pod)
	mirrored, err2 := readLease(d.mirrorLease(pod))
	switch {
	case err2 != nil:
		return granted, err
	case err == nil && granted.Boot == mirrored.Boot:
		mirrored.Freeze = min(mirrored.Freeze, granted.Freeze)
		mirrored.Kill = min(mirrored.Kill, granted.Kill)
	}
	return mirrored, nil
}

// readGrantedLease reads the lease that the leader has granted. Agents of different builds may have
// written it both in memory and on disk. In that case the lease that expires later applies.
func (d Dir) readGrantedLease(pod string) (Lease, error) {
	inMemory, err := readLease(filepath.Join(d.MemoryLeases(), pod))
	onDisk, err2 := readLease(filepath.Join(d.Leases(), pod))
	switch {
	case err2 != nil:
		return inMemory, err
	case err != nil, onDisk.Boot != inMemory.Boot, onDisk.Kill > inMemory.Kill:
		return onDisk, err2
	}
	return inMemory, err
}

func readLease(path string) (Lease, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return Lease{}, err
	}
	l, ok := parseLease(string(text))
	if !ok {
		return Lease{}, errMalformedLease
	}
	return l, nil
}

// RemoveLease deletes a Pod's leases, so that the shim no longer enforces them.
func (d Dir) RemoveLease(pod string) error {
	return errors.Join(
		remove(filepath.Join(d.MemoryLeases(), pod)),
		remove(filepath.Join(d.Leases(), pod)),
		d.RemoveMirrorLease(pod),
		d.RemoveLeaseFreeze(pod),
	)
}

const errMalformedLease = malformed("malformed lease file")

type malformed string

func (m malformed) Error() string { return string(m) }

func parseLease(text string) (Lease, bool) {
	lines := strings.Split(strings.TrimSpace(text), "\n")
	f := strings.Fields(lines[0])
	if len(f) < 3 || len(lines) < 2 { // a newer agent may add fields
		return Lease{}, false
	}
	freeze, err1 := strconv.ParseInt(f[1], 10, 64)
	kill, err2 := strconv.ParseInt(f[2], 10, 64)
	return Lease{Boot: f[0], Freeze: time.Duration(freeze), Kill: time.Duration(kill), Groups: lines[1:]}, err1 == nil && err2 == nil
}

// Processes returns the processes in the given cgroups and their descendants.
func Processes(groups []string) []int {
	var out []int
	for _, g := range groups {
		text, _ := os.ReadFile(g + "/cgroup.procs")
		for _, s := range strings.Fields(string(text)) {
			if pid, err := strconv.Atoi(s); err == nil && pid > 1 {
				out = append(out, pid)
			}
		}
		entries, _ := os.ReadDir(g)
		for _, e := range entries {
			if e.IsDir() {
				out = append(out, Processes([]string{g + "/" + e.Name()})...)
			}
		}
	}
	return out
}

package main

import (
	"errors"
	"math"
	"os"
	"strings"
	"syscall"
	"time"

	"github.com/skein-dev/skein/runtime/shim"
)

// A fence freezes and kills Pods whose lease has expired. All of its state is in files, so a
// re-executed shim continues where the previous one stopped. Without a directory in memory, leases
// are on disk. Those get a separate fence, because reading them blocks while the disk hangs.
type fence struct {
	dir    shim.Dir
	leases string // lease directory
	boot   string
	now    func() time.Duration
	frozen map[string]shim.Lease // Pods that this shim may have frozen

	// These fields let resync leave out syncs that would find nothing.
	stamp      dirStamp
	stampSince time.Duration // when stamp was first seen
	syncedAt   time.Duration // when the last sync started
	validUntil time.Duration // of all leases in that sync; 0 if it could not read one
}

// A dirStamp changes when a file of a directory is created, replaced or deleted, unless that happens
// within the resolution of the file system's clock. It is zero if the directory cannot be read.
type dirStamp struct {
	inode   uint64
	changed syscall.Timespec
}

func stampOf(dir string) dirStamp {
	var st syscall.Stat_t
	if err := syscall.Stat(dir, &st); err != nil {
		return dirStamp{}
	}
	return dirStamp{inode: st.Ino, changed: st.Ctim}
}

const (
	// sweepInterval is how often a Pod with an expired lease is checked again. The check is
	// repeated because a hung container start may still add a process to the Pod.
	sweepInterval = 50 * time.Millisecond
	// resyncInterval is the maximum time between syncs. It limits the delay after a missed inotify
	// event.
	resyncInterval = time.Second
	// coalesceDelay batches lease changes while no Pod is frozen. The agent renews all of a node's
	// leases at once, and each sync reads every lease.
	coalesceDelay = 20 * time.Millisecond
)

func newFence(dir shim.Dir, leases, boot string) *fence {
	return &fence{dir: dir, leases: leases, boot: boot, now: shim.SinceBoot, frozen: map[string]shim.Lease{}}
}

// run enforces leases forever. It wakes when a lease is due or is written, so a renewal that
// arrives on time costs only one scan of a small directory.
func (f *fence) run() {
	changed := make(chan struct{}, 1)
	go watchLeases(f.leases, changed)

	timer := time.NewTimer(f.sync(true))
	for {
		select {
		case <-changed:
			if len(f.frozen) == 0 {
				time.Sleep(coalesceDelay)
			}
			timer.Reset(f.sync(false))
		case <-timer.C:
			timer.Reset(f.resync())
		}
	}
}

// resync is like sync, but does not read the leases if none has changed or is about to expire. Those of
// volumes without a mirror never do. It does not depend on inotify.
func (f *fence) resync() time.Duration {
	stamp := stampOf(f.leases)
	now := f.now()
	if stamp != f.stamp {
		f.stamp = stamp
		f.stampSince = now
	}

	// A sync shortly after a change may have missed another with the same stamp.
	unchanged := f.syncedAt-f.stampSince >= resyncInterval
	if unchanged && now+resyncInterval <= f.validUntil {
		return resyncInterval
	}
	return f.sync(false)
}

// sync enforces all leases and returns the delay until the next sync.
func (f *fence) sync(thawAll bool) time.Duration {
	f.syncedAt = f.now()
	f.validUntil = 0

	entries, err := os.ReadDir(f.leases)
	if errors.Is(err, os.ErrNotExist) {
		return resyncInterval // no leases yet
	}
	if err != nil {
		logLine("list leases: " + err.Error())
		return resyncInterval
	}
	next := resyncInterval
	f.validUntil = math.MaxInt64
	found := map[string]bool{}
	for _, e := range entries {
		pod := strings.TrimSuffix(e.Name(), shim.MirrorSuffix)
		if strings.HasPrefix(pod, ".") || found[pod] {
			continue
		}
		l, err := f.dir.ReadLease(pod)
		if err != nil {
			f.validUntil = 0
			continue
		}
		if l.Boot != f.boot {
			continue
		}
		found[pod] = true
		f.validUntil = min(f.validUntil, l.Freeze, l.Kill)

		_, wasFrozen := f.frozen[pod]
		next = min(next, f.enforce(pod, l, thawAll))
		if _, frozen := f.frozen[pod]; frozen != wasFrozen || thawAll {
			f.publish(pod, frozen)
		}
	}
	for pod, l := range f.frozen {
		if !found[pod] { // the Pod is being removed
			freeze(l.Groups, false)
			delete(f.frozen, pod)
			_ = f.dir.RemoveLeaseFreeze(pod) // the agent removes it too
		}
	}
	return next
}

// publish records for the agent whether a Pod is frozen. A freeze that a previous shim has begun
// keeps its start.
func (f *fence) publish(pod string, frozen bool) {
	period := f.dir.ReadLeaseFreeze(pod)
	if period.Active() == frozen {
		return
	}

	if frozen {
		period = shim.LeaseFreeze{Start: f.now()}
	} else {
		period.End = f.now()
	}
	if err := f.dir.WriteLeaseFreeze(pod, period); err != nil {
		logLine("record the freeze of Pod " + pod + ": " + err.Error())
	}
}

// enforce applies one lease and returns the delay until the lease must be checked again. If thaw is
// true, a Pod with a valid lease is resumed even if this shim did not freeze it, because a previous
// shim may have.
func (f *fence) enforce(pod string, l shim.Lease, thaw bool) time.Duration {
	_, frozen := f.frozen[pod]
	switch now := f.now(); {
	case now >= l.Kill:
		if n := len(shim.Processes(l.Groups)); !frozen || n > 0 {
			if !frozen && n > 0 {
				logLine("lease of Pod " + pod + " expired; killing the Pod")
			}
			f.frozen[pod] = l
			killAll(l.Groups, func() bool { return f.expired(pod) })
		}
		if !f.expired(pod) {
			return 0 // renewed concurrently
		}
		if freeze(l.Groups, true) { // processes that arrive later must not run
			return resyncInterval // the kernel freezes new processes
		}
		return sweepInterval
	case now >= l.Freeze:
		if !frozen {
			if len(shim.Processes(l.Groups)) > 0 { // a terminated Pod needs no lease
				logLine("lease of Pod " + pod + " was not renewed; freezing the Pod")
			}
			f.frozen[pod] = l
		}
		if freeze(l.Groups, true) {
			return l.Kill - now
		}
		return min(l.Kill-now, sweepInterval)
	default:
		if frozen || thaw {
			if !freezeActive(f.dir, pod, f.boot, now) {
				freeze(l.Groups, false)
			}
			delete(f.frozen, pod)
		}
		return l.Freeze - now
	}
}

// expired reports whether the Pod's current lease has expired.
func (f *fence) expired(pod string) bool {
	l, err := f.dir.ReadLease(pod)
	return err != nil || l.Boot != f.boot || f.now() >= l.Kill
}

// freeze stops or resumes all processes of a Pod. byKernel reports whether the cgroup freezer was
// used. Unlike signals, the freezer also stops processes that are added later.
func freeze(groups []string, stop bool) (byKernel bool) {
	v2 := "0"
	v1 := "THAWED"
	sig := syscall.SIGCONT
	if stop {
		v2 = "1"
		v1 = "FROZEN"
		sig = syscall.SIGSTOP
	}
	if writeControl(groups[0]+"/cgroup.freeze", v2) || writeControl(groups[0]+"/freezer.state", v1) {
		return true
	}
	for _, pid := range shim.Processes(groups) {
		_ = syscall.Kill(pid, sig)
	}
	return false
}

// killAll kills a Pod's processes, including any that they fork in the meantime. A process frozen
// by cgroup v1 dies when it is thawed, before it runs another instruction. killAll stops as soon as
// the lease is renewed. It lists the processes before it checks the lease, so it never kills a
// process that was started under the new lease.
func killAll(groups []string, expired func() bool) {
	for range 50 {
		freeze(groups, true)
		pids := shim.Processes(groups)
		if len(pids) == 0 || !expired() {
			return
		}
		if !writeControl(groups[0]+"/cgroup.kill", "1") {
			for _, pid := range pids {
				_ = syscall.Kill(pid, syscall.SIGKILL)
			}
			writeControl(groups[0]+"/freezer.state", "THAWED")
		}
		time.Sleep(2 * time.Millisecond)
	}
}

// writeControl writes to a cgroup control file and reports whether that succeeded.
func writeControl(path, text string) bool {
	fd, err := syscall.Open(path, syscall.O_WRONLY|syscall.O_CLOEXEC, 0)
	if err != nil {
		return false
	}
	defer func() { _ = syscall.Close(fd) }()
	_, err = syscall.Write(fd, []byte(text))
	return err == nil
}

// watchLeases signals changed whenever a file in dir is written or deleted. It waits for dir to be
// created.
func watchLeases(dir string, changed chan<- struct{}) {
	fd, err := syscall.InotifyInit1(syscall.IN_CLOEXEC)
	for err == nil {
		if _, err = syscall.InotifyAddWatch(fd, dir, syscall.IN_MOVED_TO|syscall.IN_DELETE); !errors.Is(err, syscall.ENOENT) {
			break
		}
		err = nil
		time.Sleep(resyncInterval)
	}
	if err != nil {
		logLine("watch leases: " + err.Error())
		return
	}
	buf := make([]byte, 4096)
	for {
		if _, err := syscall.Read(fd, buf); err != nil && !errors.Is(err, syscall.EINTR) {
			return
		}
		select {
		case changed <- struct{}{}:
		default: // a sync is already pending
		}
	}
}

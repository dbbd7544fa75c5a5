package runc

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/shim"
)

// orphanTimeout is how long the children of a killed exec command may keep running.
const orphanTimeout = time.Minute

// orphansPrefix is the prefix of the files in a bundle that record orphans for the next agent.
const orphansPrefix = "orphans-"

// orphans are the processes that a killed exec command left in its container.
type orphans struct {
	Session   int // the session ID is not reused while any of the processes is in the session
	Processes []shim.Process
}

// killProgram kills an exec command and no other process. The command's parent is outside the
// container, so the container's init process is not notified.
func (d *Driver) killProgram(id container.ID, pid int) {
	stat, err := shim.ReadStat(pid)
	if err == nil && stat.Session == pid && slices.Contains(d.groups.processes(d.cgroup(id)), pid) {
		_ = unix.Kill(pid, unix.SIGKILL)
	}
}

// reapOrphans waits orphanTimeout for the children of a killed command to exit, and then kills
// those that remain. It does not kill them immediately, because they have been reparented to the
// container's init process. That process may treat a child killed by a signal as a crash; postgres,
// for example, then drops all connections.
func (d *Driver) reapOrphans(id container.ID, program int) {
	remaining := orphans{Session: program}
	for _, pid := range d.groups.processes(d.cgroup(id)) {
		stat, err := shim.ReadStat(pid)
		if err == nil && stat.Session == program && stat.State != 'Z' {
			remaining.Processes = append(remaining.Processes, shim.Process{PID: pid, Start: stat.Start, Boot: shim.BootID()})
		}
	}
	if len(remaining.Processes) == 0 {
		return
	}
	file := filepath.Join(d.bundle(id), orphansPrefix+strconv.Itoa(program))
	if err := writeJSON(file, remaining, atomicfile.WriteUnsynced); err != nil && !errors.Is(err, fs.ErrNotExist) {
		d.log.Warn("failed to record orphaned exec processes for the next agent", "container", id, "err", err)
	}
	d.awaitOrphans(id, file, remaining)
}

func (d *Driver) awaitOrphans(id container.ID, file string, remaining orphans) {
	time.AfterFunc(d.cfg.orphanTimeout, func() {
		d.killOrphans(id, remaining)
		_ = os.Remove(file) // may have been removed with its container
	})
}

// adoptOrphans resumes waiting for the orphans that a previous agent recorded.
func (d *Driver) adoptOrphans(id container.ID) {
	files, _ := filepath.Glob(filepath.Join(d.bundle(id), orphansPrefix+"*")) // the pattern is valid
	for _, file := range files {
		var remaining orphans
		if err := readJSON(file, &remaining); err != nil {
			d.log.Warn("failed to read orphaned exec processes; they may keep running", "container", id, "err", err)
		}
		d.awaitOrphans(id, file, remaining)
	}
}

func (d *Driver) killOrphans(id container.ID, remaining orphans) {
	for _, p := range remaining.Processes {
		stat, err := p.Stat()
		switch {
		case err != nil || !slices.Contains(d.groups.processes(d.cgroup(id)), p.PID):
		case stat.Session == remaining.Session:
			d.killSession(id, remaining.Session) // also kills processes that were forked in the meantime
		default:
			_ = unix.Kill(p.PID, unix.SIGKILL)
		}
	}
}

// killSession kills the container's processes that belong to a session.
func (d *Driver) killSession(id container.ID, session int) {
	for range 10 { // processes may fork during the scan
		killed := false
		for _, p := range d.groups.processes(d.cgroup(id)) {
			stat, err := shim.ReadStat(p)
			if err == nil && stat.State != 'Z' && stat.Session == session {
				killed = unix.Kill(p, unix.SIGKILL) == nil || killed
			}
		}
		if !killed {
			return
		}
		time.Sleep(time.Millisecond)
	}
}

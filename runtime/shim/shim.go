// Package shim defines the directory that the shim shares with its agents, and the formats of the
// files in it: PID files, exit files and container logs. The shim itself, the only process on a
// node that outlives every agent, is the command skeeper. The two sides may be from different
// builds, so they communicate only through files. This package avoids heavy imports: fmt or net
// would double the size of the shim.
//
//	keeper.pid, agent.pid   a PID and a newline
//	agent.ready             the agent's PID, once it is ready
//	agent.state             the agent's PID, start time and boot ID, for the next shim
//	lock                    held while a shim serves this directory
//	hold                    prevents agents from being started while it exists; empty, or its
//	                        owner in the form of agent.state
//	reload                  NUL-separated command that SIGHUP executes to replace the shim and
//	                        the agent; if absent, the shim re-executes itself and keeps the agent
//	features                the shim's PID and its features
//	exits/PID-START         exit status of an orphan
//	logs/ID/                log of one container; see [Dir.OpenLog]
//	logs/ID.end             the agent's request to finish that log
//	logs/ID.eof             the agent's request to close that container's stdin
//	memory/                 a tmpfs mounted by the runtime; lost on reboot
//	memory/pipes/ID/        FIFOs of one container
//	memory/freezes/POD      end of a Pod's freeze; see [Freeze]
//	memory/frozen/POD       when an expired lease last froze a Pod; see [LeaseFreeze]
//	leases/POD              end of a Pod's lease; see [Lease]
package shim

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
)

// A Dir is the directory shared by the shim and the agent.
type Dir string

// The following methods return the paths listed in the package documentation.
func (d Dir) ShimPID() string    { return d.join("keeper.pid") }
func (d Dir) AgentPID() string   { return d.join("agent.pid") }
func (d Dir) AgentReady() string { return d.join("agent.ready") }
func (d Dir) AgentState() string { return d.join("agent.state") }
func (d Dir) Lock() string       { return d.join("lock") }
func (d Dir) Hold() string       { return d.join("hold") }
func (d Dir) Reload() string     { return d.join("reload") }
func (d Dir) Features() string   { return d.join("features") }
func (d Dir) Exits() string      { return d.join("exits") }
func (d Dir) Logs() string       { return d.join("logs") }
func (d Dir) Memory() string     { return d.join("memory") }

func (d Dir) join(name string) string { return filepath.Join(string(d), name) }

// Create creates the directory and its subdirectories with mode 0700.
func (d Dir) Create() error {
	for _, path := range []string{string(d), d.Exits(), d.Logs(), d.Leases()} {
		if err := os.MkdirAll(path, 0o700); err != nil {
			return err
		}
	}
	return os.Chmod(string(d), 0o700)
}

// PauseCommand is the argument that makes the shim binary act as the pause process of a Pod that
// shares PIDs.
const PauseCommand = "hold"

// Exit codes of an agent that must not be restarted, because its command line is invalid or its
// node was removed from the cluster. When the agent exits with one of these codes, the shim exits
// too.
const (
	ExitUsage   = 64 // the shim uses 2 for its own usage errors
	ExitRemoved = 65
)

// A Process identifies a process uniquely. PIDs are reused, but not with the same start time and
// boot ID.
type Process struct {
	PID   int
	Start uint64 // 10 ms ticks since boot
	Boot  string // the kernel's boot ID
}

// ErrNoProcess indicates that a process no longer exists or that its PID was reused.
var ErrNoProcess = errors.New("no such process")

// Stat holds fields from /proc/PID/stat.
type Stat struct {
	State   byte // 'Z' for a zombie
	Parent  int
	Session int
	Start   uint64 // 10 ms ticks since boot
}

// ReadStat reads /proc/PID/stat, or returns [ErrNoProcess].
func ReadStat(pid int) (Stat, error) {
	text, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/stat")
	if err != nil {
		return Stat{}, ErrNoProcess
	}
	// The command name is in parentheses and may itself contain parentheses and spaces.
	_, rest, ok := strings.Cut(string(text[strings.LastIndexByte(string(text), ')')+1:]), " ")
	f := strings.Fields(rest)
	if !ok || len(f) < 20 {
		return Stat{}, ErrNoProcess
	}
	s := Stat{State: f[0][0]}
	s.Parent, _ = strconv.Atoi(f[1])
	s.Session, _ = strconv.Atoi(f[3])
	s.Start, err = strconv.ParseUint(f[19], 10, 64)
	return s, err
}

// Find returns the Process that currently has the given PID.
func Find(pid int) (Process, error) {
	s, err := ReadStat(pid)
	if err != nil {
		return Process{}, err
	}
	return Process{PID: pid, Start: s.Start, Boot: BootID()}, nil
}

// Stat is like ReadStat, but also returns [ErrNoProcess] if the PID was reused.
func (p Process) Stat() (Stat, error) {
	if p.PID <= 0 || p.Boot != BootID() {
		return Stat{}, ErrNoProcess
	}
	s, err := ReadStat(p.PID)
	if err == nil && s.Start != p.Start {
		err = ErrNoProcess
	}
	return s, err
}

var boot atomic.Pointer[string] // nil until first read

// BootID returns the kernel's boot ID, or "" if it cannot be read right now.
func BootID() string {
	if id := boot.Load(); id != nil {
		return *id
	}
	text, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return ""
	}
	id := strings.TrimSpace(string(text))
	boot.Store(&id)
	return id
}

// ReadPID reads a PID file.
func ReadPID(path string) (int, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return 0, err
	}
	return strconv.Atoi(strings.TrimSpace(string(text)))
}

// TracebackEnv controls how a Go program exits when it panics or is aborted.
const TracebackEnv = "GOTRACEBACK"

// Environ returns the environment for starting a shim. In this environment, a shim that panics or
// is aborted by a watchdog dies of SIGABRT. Go's default exit code for a panic is the same as the
// shim's exit code for a usage error, and a service manager does not restart the shim after a usage
// error.
func Environ() []string {
	env := slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, TracebackEnv+"=") })
	return append(env, TracebackEnv+"=crash")
}

// WriteFeatures advertises this shim's features once they are usable. Only an agent of 0.7.0 reads them,
// while a reload replaces it.
func (d Dir) WriteFeatures(pid int) error {
	return atomicfile.WriteUnsynced(d.Features(), []byte(strconv.Itoa(pid)+" input memory freeze mirror\n"))
}

// Package lab runs a cluster on a single host. Each node is a network namespace with a real agent.
// The nodes are connected by a bridge in a separate namespace, where partitions and packet loss are
// injected. The host's own network is not modified, except for ports on its loopback interface that
// are forwarded to the nodes.
//
// The package manages the namespaces, links, processes and files of labs. It treats agents as black
// boxes: it starts them, stops them and calls their API like any other client.
//
// A lab can have hosts instead of nodes: containers that boot systemd, on which a user installs
// skein over SSH. See UpHosts.
//
// A lab's state is kept in its directory and in the kernel, not in a process. Every command reads
// both, so a lab outlives the command that created it.
package lab

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// Locations and limits of labs.
const (
	rootDir  = "/run/skein/lab"
	netnsDir = "/run/netns"
	cgroups  = "/skein-lab" // relative to each hierarchy's mount point
	maxNodes = 200          // must fit in 10.213.0.0/24
	maxDelay = time.Minute
	apiPort  = 7373
)

// Timeouts of lab commands, and their polling interval.
const (
	lockTimeout  = time.Minute
	killTimeout  = 10 * time.Second
	startTimeout = 30 * time.Second
	joinTimeout  = 2 * time.Minute // the agent keeps retrying during this time
	readyTimeout = time.Minute
	pollInterval = 20 * time.Millisecond
)

// Error is an error with a hint and an exit code.
type Error struct {
	Text, hint string
	Code       int  // exit code; 0 means 1
	notFound   bool // the lab does not exist
}

func (e *Error) Error() string { return e.Text }

// Hint returns a suggested next step, or "".
func (e *Error) Hint() string { return e.hint }

// ExitCode returns the exit code for the process.
func (e *Error) ExitCode() int { return max(e.Code, 1) }

func hintError(hint, format string, args ...any) *Error {
	return &Error{Text: fmt.Sprintf(format, args...), hint: hint}
}

func usageError(hint, format string, args ...any) *Error {
	return &Error{Text: fmt.Sprintf(format, args...), hint: hint, Code: 2}
}

// Lab is a handle to a lab on this host. Unless it is read-only, it holds the lab's lock.
type Lab struct {
	state
	dir  string
	exe  string    // path of skeind
	out  io.Writer // receives progress messages
	lock *os.File  // nil if read-only
}

// labName limits the length of a name so that derived names have room for "-switch".
var labName = regexp.MustCompile(`^[a-z0-9]([-a-z0-9]{0,28}[a-z0-9])?$`)

func newLab(name string, out io.Writer) (*Lab, error) {
	if !labName.MatchString(name) {
		return nil, usageError("for example --name demo", "invalid lab name %q: must be 1 to 30 characters from a-z, 0-9 and -", name)
	}
	if os.Geteuid() != 0 {
		return nil, hintError("run it with sudo", "a lab requires root to create network namespaces")
	}
	if out == nil {
		out = io.Discard
	}
	exe, err := os.Executable()
	if err != nil {
		return nil, fmt.Errorf("find executable: %w", err)
	}
	return &Lab{state: state{Name: name}, dir: filepath.Join(rootDir, name), exe: exe, out: out}, nil
}

// Load returns a read-only handle to a lab, without waiting for its lock.
func Load(name string) (*Lab, error) {
	l, err := newLab(name, io.Discard)
	if err != nil {
		return nil, err
	}
	return l, l.load()
}

// Open locks and loads an existing lab. The caller must call Close.
func Open(ctx context.Context, name string, out io.Writer) (*Lab, error) {
	l, err := newLab(name, out)
	if err != nil {
		return nil, err
	}
	if _, err := os.Stat(l.dir); err != nil {
		return nil, l.notFoundError()
	}
	if err := l.acquire(ctx); err != nil {
		return nil, errors.Join(err, l.Close())
	}
	return l, nil
}

func (l *Lab) notFoundError() error {
	e := hintError(`start it with "skeind lab up`+l.nameFlag()+"\"", "lab %q not found", l.Name)
	e.notFound = true
	return e
}

func isNotFound(err error) bool {
	var e *Error
	return errors.As(err, &e) && e.notFound
}

// nameFlag returns the --name flag that selects this lab in a suggested command, or "" for the
// default lab.
func (l *Lab) nameFlag() string {
	if l.Name == defaultName {
		return ""
	}
	return " --name " + l.Name
}

// create locks a lab's directory. For a new lab, it first checks the host and creates the directory,
// and the state is empty.
func create(ctx context.Context, name string, virtualDisks bool, out io.Writer) (*Lab, error) {
	l, err := newLab(name, out)
	if err != nil {
		return nil, err
	}
	if err := l.lockDir(ctx); err != nil {
		return nil, err
	}
	if !l.isEmpty() || isMount(l.dir) {
		return l, nil
	}

	if err := l.mountStorage(virtualDisks); err != nil {
		_ = os.Remove(l.dir) // created above and still empty
		return nil, errors.Join(err, l.Close())
	}

	// The mount hides the directory that is locked.
	if err := l.Close(); err != nil {
		return nil, err
	}
	l.lock = nil
	return l, l.lockDir(ctx)
}

// lockDir locks the lab's directory, creating it if necessary, and loads the state if there is any.
func (l *Lab) lockDir(ctx context.Context) error {
	if err := os.MkdirAll(l.dir, 0o700); err != nil {
		return fmt.Errorf("create lab directory: %w", err)
	}

	err := l.acquire(ctx)
	isNew := isNotFound(err) && l.lock != nil
	if err != nil && !isNew {
		return errors.Join(err, l.Close())
	}
	return nil
}

// isEmpty reports whether the lab has neither nodes nor hosts yet.
func (l *Lab) isEmpty() bool { return len(l.Nodes) == 0 && l.Hosts == nil }

// abandon deletes the files of a new lab whose options were rejected.
func (l *Lab) abandon(ctx context.Context) {
	if l.isEmpty() {
		_ = l.removeFiles(ctx) // the caller reports why the options were rejected
	}
}

// acquire locks the directory and loads the state. It locks the directory itself, so that no lock
// file is left when the lab is deleted.
func (l *Lab) acquire(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, lockTimeout)
	defer cancel()
	for {
		f, err := os.Open(l.dir)
		if err != nil {
			return l.notFoundError()
		}
		err = unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB)
		if err == nil && sameFile(f, l.dir) {
			l.lock = f
			return l.load()
		}
		_ = f.Close() // locked by another process, or deleted after we opened it
		if err != nil && !errors.Is(err, unix.EWOULDBLOCK) {
			return fmt.Errorf("lock lab %s: %w", l.Name, err)
		}
		if !sleep(ctx, pollInterval) {
			return hintError("wait for that command to finish, or stop it", "timed out waiting for another command that is changing lab %q", l.Name)
		}
	}
}

func sameFile(f *os.File, path string) bool {
	a, aerr := f.Stat()
	b, berr := os.Stat(path)
	return aerr == nil && berr == nil && os.SameFile(a, b)
}

// Close releases the lab's lock.
func (l *Lab) Close() error {
	if l.lock == nil {
		return nil
	}
	return l.lock.Close()
}

func (l *Lab) printf(format string, args ...any) {
	_, _ = fmt.Fprintf(l.out, format+"\n", args...) // a closed terminal must not abort the command
}

// node returns the node with the given name.
func (l *Lab) node(name string) (*node, error) {
	if l.Hosts != nil {
		return nil, usageError(`see "skeind lab hosts --help"`, "lab %q has hosts, not nodes", l.Name)
	}
	for _, n := range l.Nodes {
		if n.Name == name {
			return n, nil
		}
	}
	return nil, usageError(`list the nodes with "skeind lab status`+l.nameFlag()+"\"", "lab %q has no node %q; its nodes are %s", l.Name, name, strings.Join(l.names(), ", "))
}

func (l *Lab) names() []string {
	var out []string
	for _, n := range l.Nodes {
		out = append(out, n.Name)
	}
	return out
}

// Paths and names of a node's resources.
func (l *Lab) nodeDir(n *node) string   { return filepath.Join(l.dir, n.Name) }
func (l *Lab) dataDir(n *node) string   { return filepath.Join(l.dir, n.Name, "data") }
func (l *Lab) socket(n *node) string    { return filepath.Join(l.dir, n.Name, "skein.sock") }
func (l *Lab) agentLog(n *node) string  { return filepath.Join(l.dir, n.Name, "agent.log") }
func (l *Lab) shimDir(n *node) string   { return filepath.Join(l.dataDir(n), "keeper") }
func (l *Lab) holdFile(n *node) string  { return filepath.Join(l.shimDir(n), "hold") }
func (l *Lab) cgroup(n *node) string    { return filepath.Join(cgroups, l.Name, n.Name) }
func (l *Lab) switchName() string       { return "skein-" + l.Name + "-switch" }
func (l *Lab) namespace(n *node) string { return "skein-" + l.Name + "-" + n.Name }

// sleep waits for d. It returns false if ctx is done first.
func sleep(ctx context.Context, d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return true
	case <-ctx.Done():
		return false
	}
}

// poll calls cond until it returns true, the timeout expires or ctx is done. It returns the last
// result of cond.
func poll(ctx context.Context, timeout time.Duration, cond func() bool) bool {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for !cond() {
		if !sleep(ctx, pollInterval) {
			return cond()
		}
	}
	return true
}

func (n *node) addr() netip.Addr {
	last := byte(n.number())
	if n.Moved {
		last += renumberOffset
	}
	return netip.AddrFrom4([4]byte{10, 213, 0, last})
}

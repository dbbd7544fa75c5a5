// Package transfer implements the process that copies files into and out of a container. The
// process enters the container's mount namespace before it opens any path, so symlinks resolve only
// to the container's own files, even if the container swaps them concurrently. No program is
// required in the image. The caller is responsible for authorization and for transport between
// nodes. [PackBeneath] writes the same archives from a directory that belongs to no container.
package transfer

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/backup/tarcopy"
)

// maxBytes limits the size of one copy, because a container can present an endless file.
const maxBytes = 1 << 40

// A Request is passed as JSON in the process's last argument.
type Request struct {
	Out     bool   `json:"out,omitempty"`     // write a tar of Path to stdout; otherwise extract stdin
	Path    string `json:"path"`              // absolute
	Archive bool   `json:"archive,omitempty"` // extract all entries into the directory Path
	UID     int    `json:"uid"`               // the container's user, as a host ID
	GID     int    `json:"gid"`
	Groups  []int  `json:"groups,omitempty"`
	Caps    uint64 `json:"caps,omitempty"` // bit mask of the capabilities to keep
}

// A Result is the process's last output: a line of JSON on stderr.
type Result struct {
	Entries int64    `json:"entries"`
	Notices []string `json:"notices,omitempty"` // describe skipped files
	Error   string   `json:"error,omitempty"`
}

// Namespace is the descriptor through which the process receives the mount namespace.
const Namespace = 3

// Main runs the copy process and returns its exit code. args holds a Request as JSON, and
// descriptor 3 is the container's mount namespace.
func Main(args []string) int {
	runtime.LockOSThread() // the namespace and credentials change only for this thread
	c := &copier{}
	err := c.main(args)
	res := Result{Entries: c.entries, Notices: c.notices}
	if err != nil {
		res.Error = err.Error()
	}
	if json.NewEncoder(os.Stderr).Encode(res) != nil || err != nil {
		return 1
	}
	return 0
}

// A copier tracks the totals and notices of one copy.
type copier struct {
	entries, bytes int64
	notices        []string
	omitted        int              // notices beyond maxNotices
	linked         map[inode]string // first packed name of each hard-linked file
	strict         bool             // pack fails where it would skip or pad a file that it cannot read
}

const maxNotices = 20

func (c *copier) notice(format string, args ...any) {
	if len(c.notices) < maxNotices {
		c.notices = append(c.notices, fmt.Sprintf(format, args...))
		return
	}
	if c.omitted == 0 {
		c.notices = append(c.notices, "")
	}
	c.omitted++
	c.notices[maxNotices] = fmt.Sprintf("%d more files", c.omitted)
}

var (
	errTooManyFiles = fmt.Errorf("more than %d files", tarcopy.MaxEntries)
	errTooLarge     = fmt.Errorf("more than %d bytes", int64(maxBytes))
)

// count adds an entry to the totals and enforces the limits.
func (c *copier) count(size int64) error {
	c.entries++
	if c.entries > tarcopy.MaxEntries {
		return errTooManyFiles
	}
	if size < 0 || size > maxBytes-c.bytes {
		return errTooLarge
	}
	c.bytes += size
	return nil
}

func (c *copier) main(args []string) error {
	var req Request
	if len(args) != 1 {
		return errors.New("this command is for internal use by skeind")
	}
	if err := json.Unmarshal([]byte(args[0]), &req); err != nil {
		return fmt.Errorf("parse request: %w", err)
	}
	if err := enter(req); err != nil {
		return fmt.Errorf("enter container: %w", err)
	}
	if req.Out {
		return c.pack(os.Stdout, req.Path)
	}
	err := c.unpack(os.Stdin, req.Path, req.Archive)
	_, _ = io.Copy(io.Discard, os.Stdin) // drain stdin, so that the sender gets the real error instead of EPIPE
	return err
}

// enter joins the container's mount namespace and root, and drops every privilege that the
// container lacks. Afterwards no path leads outside the container.
func enter(req Request) error {
	// setns fails for a thread that shares its file system attributes with other threads.
	if err := unix.Unshare(unix.CLONE_FS); err != nil {
		return fmt.Errorf("unshare: %w", err)
	}
	if err := unix.Setns(Namespace, unix.CLONE_NEWNS); err != nil {
		return fmt.Errorf("mount namespace: %w", err)
	}
	if err := unix.Close(Namespace); err != nil {
		return err
	}
	if err := unix.Chdir("/"); err != nil {
		return err
	}
	unix.Umask(0o022)
	for _, l := range []int{unix.RLIMIT_CORE} {
		if err := unix.Setrlimit(l, &unix.Rlimit{}); err != nil {
			return err
		}
	}
	return dropPrivileges(req)
}

// dropPrivileges gives this thread the credentials of the container's init process. No other thread
// opens paths.
func dropPrivileges(req Request) error {
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return fmt.Errorf("set no_new_privs: %w", err)
	}
	if err := unix.Prctl(unix.PR_SET_KEEPCAPS, 1, 0, 0, 0); err != nil {
		return fmt.Errorf("keep capabilities: %w", err)
	}
	gids := make([]uint32, len(req.Groups))
	for i, g := range req.Groups {
		gids[i] = uint32(g)
	}
	// Use raw system calls. Package syscall would change the credentials of all threads, including
	// the Go runtime's threads, which are still in the host's mount namespace.
	if err := setgroups(gids); err != nil {
		return fmt.Errorf("setgroups: %w", err)
	}
	if _, _, e := unix.RawSyscall(unix.SYS_SETRESGID, uintptr(req.GID), uintptr(req.GID), uintptr(req.GID)); e != 0 {
		return fmt.Errorf("setresgid: %w", e)
	}
	if _, _, e := unix.RawSyscall(unix.SYS_SETRESUID, uintptr(req.UID), uintptr(req.UID), uintptr(req.UID)); e != 0 {
		return fmt.Errorf("setresuid: %w", e)
	}
	header := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}
	data := [2]unix.CapUserData{
		{Effective: uint32(req.Caps), Permitted: uint32(req.Caps)},
		{Effective: uint32(req.Caps >> 32), Permitted: uint32(req.Caps >> 32)},
	}
	if err := unix.Capset(&header, &data[0]); err != nil {
		return fmt.Errorf("set capabilities: %w", err)
	}
	return nil
}

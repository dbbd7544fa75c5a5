package shim

import (
	"errors"
	"io/fs"
	"os"
	"strconv"
)

// PendingReload returns the path of a process's pending reload file. A process that is about to
// become the shim writes the content for [Dir.Reload] there. The file takes effect only once that
// process serves the directory, so starting a second shim by mistake changes nothing.
func (d Dir) PendingReload(pid int) string { return d.Reload() + "." + strconv.Itoa(pid) }

// CommitReload activates this process's pending reload file. If there is no pending file, the
// existing reload file stays in effect.
func (d Dir) CommitReload() error {
	err := os.Rename(d.PendingReload(os.Getpid()), d.Reload())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// DiscardReload removes this process's pending reload file. It is called when the process has
// failed to take over the directory.
func (d Dir) DiscardReload() { _ = os.Remove(d.PendingReload(os.Getpid())) }

package shim

import (
	"errors"
	"io/fs"
	"os"
	"strconv"
)

// PendingReload returns the file in which a process that is about to become the shim writes the
// content for [Dir.Reload]. It takes effect only once that process serves the directory, so
// starting a second shim by mistake changes nothing.
func (d Dir) ReloadOf(pid int) string { return d.Reload() + "." + strconv.Itoa(pid) }

// CommitReload activates this process's pending reload file. If there is none, the existing file
// stays in effect.
func (d Dir) TakeReload() error {
	err := os.Rename(d.ReloadOf(os.Getpid()), d.Reload())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// DiscardReload removes the pending reload file of this process, which failed to take over the
// directory.
func (d Dir) DropReload() { _ = os.Remove(d.ReloadOf(os.Getpid())) }

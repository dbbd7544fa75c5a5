package runc

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/container"
)

// A container's termination message file and its /etc files are stored in a dedicated tmpfs. Writes
// to them count against the container's memory, and cannot use up the space of the host or of
// another container.
const (
	writableBytes = 64 << 10 // bytes by which the files may grow, in total
	messageFile   = "message"
)

func (d *Driver) messageDir(id container.ID) string {
	return filepath.Join(d.bundle(id), "message")
}

// createFiles creates the files that a container mounts. Any user in the container may write the
// message file; only root may write the others.
func (d *Driver) createFiles(id container.ID, s container.Sandbox) error {
	files, err := etcFiles(s)
	if err != nil {
		return err
	}
	files[messageFile] = ""
	dir := d.messageDir(id)
	size := writableBytes
	page := os.Getpagesize()
	for _, text := range files {
		size += (len(text) + page - 1) / page * page
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	options := fmt.Sprintf("mode=700,size=%d,nr_inodes=%d", size, len(files)+1) // +1 for the directory
	if err := unix.Mount("message", dir, "tmpfs", unix.MS_NOSUID|unix.MS_NODEV|unix.MS_NOEXEC, options); err != nil {
		return &fs.PathError{Op: "mount", Path: dir, Err: err}
	}
	for name, text := range files {
		path := filepath.Join(dir, name)
		mode := fs.FileMode(0o644)
		root := int(d.userBase(id.Pod))
		if name == messageFile {
			mode = 0o666
		}
		if err := errors.Join(os.WriteFile(path, []byte(text), 0o600), os.Chmod(path, mode), os.Chown(path, root, root)); err != nil {
			return err
		}
	}
	return nil
}

// message returns the tail of a container's termination message. The container can change only the
// file's content, but the file is still opened as if it were untrusted.
func (d *Driver) message(id container.ID) string {
	f, err := os.OpenFile(filepath.Join(d.messageDir(id), messageFile), os.O_RDONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK, 0)
	if err != nil {
		return "" // there is no message file, or the host has rebooted
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil || !info.Mode().IsRegular() {
		return ""
	}
	from := max(0, info.Size()-container.MaxMessage)
	text, err := io.ReadAll(io.NewSectionReader(f, from, container.MaxMessage))
	if err != nil {
		d.log.Warn("failed to read termination message", "container", id, "err", err)
	}
	return container.Clip(text, container.MaxMessage)
}

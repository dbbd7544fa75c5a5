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

// The file for a container's last message and its files of /etc are in a file system in memory of
// their own: what a container writes there counts as its memory, and cannot fill anything of the
// machine's or of another container's.
const (
	writableRoom = 64 << 10 // bytes beyond what they have at first, for all of them together
	messageFile  = "message"
)

func (d *Driver) messageDir(id container.ID) string {
	return filepath.Join(d.bundle(id), "message")
}

// makeFiles makes the files that a container mounts. All its users may write the message, and
// its root the others.
func (d *Driver) makeFiles(id container.ID, s container.Sandbox) error {
	files, err := etcFiles(s)
	if err != nil {
		return err
	}
	files[messageFile] = ""
	dir, size, page := d.messageDir(id), writableRoom, os.Getpagesize()
	for _, text := range files {
		size += (len(text) + page - 1) / page * page
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	options := fmt.Sprintf("mode=700,size=%d,nr_inodes=%d", size, len(files)+1) // and the folder
	if err := unix.Mount("message", dir, "tmpfs", unix.MS_NOSUID|unix.MS_NODEV|unix.MS_NOEXEC, options); err != nil {
		return &fs.PathError{Op: "mount", Path: dir, Err: err}
	}
	for name, text := range files {
		path, mode, root := filepath.Join(dir, name), fs.FileMode(0o644), int(d.usersOf(id.Pod))
		if name == messageFile {
			mode = 0o666
		}
		if err := errors.Join(os.WriteFile(path, []byte(text), 0o600), os.Chmod(path, mode), os.Chown(path, root, root)); err != nil {
			return err
		}
	}
	return nil
}

// message reads the end of what a container left. It can but have written to the
// file, which is no less looked at as what a stranger has made.
func (d *Driver) message(id container.ID) string {
	f, err := os.OpenFile(filepath.Join(d.messageDir(id), messageFile), os.O_RDONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK, 0)
	if err != nil {
		return "" // it has none, or the machine was started anew
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil || !info.Mode().IsRegular() {
		return ""
	}
	from := max(0, info.Size()-container.MaxMessage)
	text, err := io.ReadAll(io.NewSectionReader(f, from, container.MaxMessage))
	if err != nil {
		d.log.Warn("a container's last message cannot be read", "container", id, "err", err)
	}
	return container.Clip(text, container.MaxMessage)
}

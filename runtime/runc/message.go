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
// another container. The /etc files that a Pod's containers share have one such tmpfs for the Pod.
const (
	writableBytes = 64 << 10 // bytes by which the files may grow, in total
	messageFile   = "message"
)

func (d *Driver) messageDir(id container.ID) string {
	return filepath.Join(d.bundle(id), "message")
}

// createFiles creates the files that a container mounts.
func (d *Driver) createFiles(id container.ID, s container.Sandbox) error {
	files, err := etcFiles(s)
	if err != nil {
		return err
	}
	if s.EtcOwner != "" {
		if err := d.shareEtcFiles(id, s, files); err != nil {
			return err
		}
		clear(files)
	}

	files[messageFile] = ""
	if err := mountFileDir(d.messageDir(id), files); err != nil {
		return err
	}
	return d.writeFiles(id.Pod, d.messageDir(id), files)
}

// mountFileDir mounts a tmpfs that has room for files, and for writableBytes more.
func mountFileDir(dir string, files map[string]string) error {
	const maxInodes = 5 // the directory, the message file and three /etc files

	size := writableBytes
	page := os.Getpagesize()
	for _, text := range files {
		size += (len(text) + page - 1) / page * page
	}

	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	options := fmt.Sprintf("mode=700,size=%d,nr_inodes=%d", size, maxInodes)
	if err := unix.Mount("message", dir, "tmpfs", unix.MS_NOSUID|unix.MS_NODEV|unix.MS_NOEXEC, options); err != nil {
		return &fs.PathError{Op: "mount", Path: dir, Err: err}
	}
	return nil
}

// writeFiles writes files in place, so that their bind mounts stay valid. Any user in the container may
// write the message file; only root may write the others.
func (d *Driver) writeFiles(pod, dir string, files map[string]string) error {
	root := int(d.userBase(pod))
	for name, text := range files {
		path := filepath.Join(dir, name)
		mode := fs.FileMode(0o644)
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

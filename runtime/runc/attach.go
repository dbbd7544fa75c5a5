package runc

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/shim"
)

// Attach connects to the stdin and output of a running container and returns its exit code when it
// exits. The shim holds both streams. Output is read from the container's log, so any number of
// clients can attach and none can block the container. Input goes directly to the container.
func (d *Driver) Attach(ctx context.Context, id container.ID, spec container.AttachSpec) (int, error) {
	b := d.instance(id)
	if b == nil || (b.exitStatus() != nil && !spec.Replay) {
		return 0, fmt.Errorf("container %s is not running: %w", id, container.ErrNotFound)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var containerSpec container.Spec
	if err := readJSON(filepath.Join(d.containerDir(id), specFile), &containerSpec); err != nil {
		return 0, fmt.Errorf("attach to %s: %w", id, err)
	}
	detach, err := d.attachInput(b, containerSpec, spec)
	if err != nil {
		return 0, fmt.Errorf("attach to %s: %w", id, err)
	}
	defer detach()
	if err := d.attachOutput(ctx, id, spec); err != nil {
		return 0, fmt.Errorf("attach to %s: %w", id, err)
	}
	if err := d.awaitExit(ctx, b); err != nil {
		return 0, fmt.Errorf("attach to %s: %w", id, err)
	}
	return b.exitStatus().Code, nil
}

// attachOutput forwards the container's output until the container exits.
func (d *Driver) attachOutput(ctx context.Context, id container.ID, spec container.AttachSpec) error {
	from := shim.FromNow
	if spec.Replay {
		from = shim.FromFirst
	}
	return d.shim.FollowLog(ctx, id.String(), from, func(stream byte, _ time.Time, data []byte) error {
		w := spec.Stdout
		if stream != shim.Stdout {
			w = spec.Stderr
		}
		if notice := shim.Notice(stream, data); notice != "" {
			data = []byte(notice + "\n")
		}
		if w == nil {
			return nil
		}
		_, err := w.Write(data)
		return err
	})
}

// attachInput forwards spec.Stdin to the container until detach is called. A read of spec.Stdin may
// still be pending afterwards.
func (d *Driver) attachInput(b *instance, containerSpec container.Spec, spec container.AttachSpec) (detach func(), err error) {
	noop := func() {}
	if b.exitStatus() != nil || (spec.Stdin == nil && !containerSpec.TTY) {
		return noop, nil
	}
	if spec.Stdin != nil && !containerSpec.Stdin {
		return noop, container.ErrNoInput
	}
	var dst *os.File
	if containerSpec.TTY {
		dst, err = d.terminal(b.id)
	} else {
		dst, err = d.openStdin(b.id)
	}
	if err != nil {
		return noop, err
	}
	done := make(chan struct{})
	var wg sync.WaitGroup
	if containerSpec.TTY {
		sizes := spec.Resize
		if spec.Size != (container.Size{}) {
			setSize(dst, spec.Size)
		}
		wg.Go(func() { resize(dst, sizes, done) })
	}
	if spec.Stdin != nil {
		go func() { // once dst is closed, this goroutine exits when the pending read of Stdin returns
			if _, err := io.Copy(dst, spec.Stdin); err == nil {
				d.closeStdinOnce(b.id, containerSpec)
				_ = dst.Close()
			}
		}()
	}
	return func() {
		close(done)
		wg.Wait()
		_ = dst.Close() // the shim holds its own descriptor
		if spec.Stdin != nil {
			d.closeStdinOnce(b.id, containerSpec)
		}
	}, nil
}

// closeStdinOnce closes the container's stdin if StdinOnce is set.
func (d *Driver) closeStdinOnce(id container.ID, containerSpec container.Spec) {
	if !containerSpec.StdinOnce || containerSpec.TTY {
		return
	}
	if err := d.shim.EndInput(id.String()); err != nil {
		d.log.Warn("failed to close the container's stdin", "container", id, "err", err)
	}
}

// openStdin opens a container's stdin for writing.
func (d *Driver) openStdin(id container.ID) (*os.File, error) {
	f, err := os.OpenFile(d.shim.Pipe(id.String(), shim.Input), os.O_WRONLY|unix.O_NONBLOCK|unix.O_NOFOLLOW, 0)
	if errors.Is(err, os.ErrNotExist) || errors.Is(err, unix.ENXIO) {
		return nil, errors.New("the container's stdin was closed because stdinOnce is set")
	}
	return f, err
}

// terminal requests a container's terminal from the shim.
func (d *Driver) terminal(id container.ID) (*os.File, error) {
	dir, err := os.Open(d.shim.LogDir(id.String()))
	if err != nil {
		return nil, err
	}
	defer dir.Close()
	socket := fmt.Sprintf("/proc/self/fd/%d/%s", dir.Fd(), shim.Console)
	conn, err := net.DialUnix("unix", nil, &net.UnixAddr{Name: socket, Net: "unix"})
	if err != nil {
		return nil, fmt.Errorf("request terminal from shim: %w", err)
	}
	return receiveTerminal(conn)
}

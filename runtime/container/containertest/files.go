package containertest

import (
	"archive/tar"
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"path"
	"slices"
	"strings"
	"sync"

	"github.com/skein-dev/skein/runtime/container"
)

// An entry is a file, directory or link.
type entry struct {
	header tar.Header
	data   []byte
}

// running returns the container with the given ID, or an error if it is not running.
func (d *Driver) running(id container.ID) (*instance, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	b := d.instances[id]
	if b == nil || b.status.State != container.Running {
		return nil, fmt.Errorf("container %s is not running: %w", id, container.ErrNotFound)
	}
	return b, nil
}

// Attach implements container.Driver.
func (d *Driver) Attach(ctx context.Context, id container.ID, spec container.AttachSpec) (int, error) {
	b, err := d.running(id)
	if err != nil {
		return 0, err
	}
	if spec.Stdin != nil && !b.spec.Stdin {
		return 0, fmt.Errorf("attach to %s: %w", id, container.ErrNoInput)
	}
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	if spec.Stdin != nil {
		stop := context.AfterFunc(ctx, func() {
			if c, ok := spec.Stdin.(io.Closer); ok {
				_ = c.Close() // unblocks feed
			}
		})
		defer stop()
		wg.Go(func() { d.feed(b, spec.Stdin) })
	}
	opt := container.LogOptions{Follow: true}
	if spec.Replay {
		opt.Tail = -1
	}
	err = d.Logs(ctx, id, opt, func(l container.LogLine) error {
		w := spec.Stdout
		if l.Stderr {
			w = spec.Stderr
		}
		if w == nil {
			return nil
		}
		_, err := w.Write(append(slices.Clone(l.Text), '\n'))
		return err
	})
	if err != nil {
		return 0, err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	return b.status.ExitCode, nil
}

// feed passes r to the container's stdin.
func (d *Driver) feed(b *instance, r io.Reader) {
	for in := bufio.NewScanner(r); in.Scan(); {
		if b.proc.Echo {
			d.Write(b.spec.ID, container.LogLine{Text: []byte("got " + in.Text())})
		}
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if b.spec.StdinOnce && b.stdinOpen {
		b.stdinOpen = false
		if b.proc.Echo {
			d.exit(b, b.proc.Code, false)
		}
	}
}

// mkdir adds an empty directory to the container.
func (b *instance) mkdir(dir string) {
	if b.files == nil {
		b.files = map[string]entry{}
	}
	b.files[dir] = entry{header: tar.Header{Typeflag: tar.TypeDir, Mode: 0o755}}
}

// CopyIn stores the entries of a tar archive in memory.
func (d *Driver) CopyIn(ctx context.Context, id container.ID, spec container.CopySpec, r io.Reader) ([]string, error) {
	b, err := d.running(id)
	if err != nil {
		return nil, err
	}
	d.mu.Lock()
	_, isDir := b.files[spec.Path]
	d.mu.Unlock()
	for in := tar.NewReader(r); ; {
		h, err := in.Next()
		if errors.Is(err, io.EOF) {
			return nil, ctx.Err()
		}
		if err != nil {
			return nil, err
		}
		data, err := io.ReadAll(in)
		if err != nil {
			return nil, err
		}
		name := path.Join(spec.Path, h.Name)
		if !spec.Archive && !isDir {
			_, rest, _ := strings.Cut(path.Clean(h.Name), "/")
			name = path.Join(spec.Path, rest)
		}
		d.mu.Lock()
		if b.files == nil {
			b.files = map[string]entry{}
		}
		b.files[name] = entry{header: *h, data: data}
		d.mu.Unlock()
	}
}

// CopyOut returns files stored by CopyIn.
func (d *Driver) CopyOut(ctx context.Context, id container.ID, src string, w io.Writer) ([]string, error) {
	b, err := d.running(id)
	if err != nil {
		return nil, err
	}
	d.mu.Lock()
	files := maps.Clone(b.files)
	d.mu.Unlock()
	src = path.Clean(src)
	if _, ok := files[src]; !ok {
		return nil, fmt.Errorf("copy: %s does not exist in the container", src)
	}
	out := tar.NewWriter(w)
	for _, name := range slices.Sorted(maps.Keys(files)) {
		if name != src && !strings.HasPrefix(name, src+"/") {
			continue
		}
		e := files[name]
		e.header.Name = path.Base(src) + strings.TrimPrefix(name, src)
		if e.header.Typeflag == tar.TypeDir {
			e.header.Name += "/"
		}
		if err := out.WriteHeader(&e.header); err != nil {
			return nil, err
		}
		if _, err := out.Write(e.data); err != nil {
			return nil, err
		}
	}
	return nil, errors.Join(out.Close(), ctx.Err())
}

package sftpstore

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"

	"github.com/pkg/sftp"

	"github.com/skein-dev/skein/internal/backup/clusterbackup"
)

// maxRepeatable is the size up to which a stream is kept in memory, so that it can be sent again.
const maxRepeatable = 32 << 20

var errNotRepeatable = errors.New("the connection was lost while a large file was being written")

// Put implements clusterbackup.Store.
func (s *Store) Put(ctx context.Context, name string, r io.Reader, _ int64) error {
	rewind, err := repeatable(r)
	if err != nil {
		return err
	}

	var leftover string
	return s.do(ctx, func(session *session) error {
		if err := s.checkMark(session); err != nil {
			return err
		}
		if leftover != "" {
			_ = session.client.Remove(leftover) // otherwise Prune removes it
		}
		r, err := rewind()
		if err != nil {
			return err
		}

		// The server may still have writes of the lost connection, so each attempt has its own file.
		leftover = s.path(clusterbackup.TempName(name))
		if err := s.put(session, name, leftover, contextReader{ctx, r}); err != nil {
			_ = session.client.Remove(leftover) // report the original error
			return err
		}
		return nil
	})
}

// repeatable returns a function that returns a reader for the data of r each time that it is called.
func repeatable(r io.Reader) (func() (io.Reader, error), error) {
	if data, ok := r.(*bytes.Reader); ok {
		return func() (io.Reader, error) { return new(*data), nil }, nil
	}

	start, err := io.ReadAll(io.LimitReader(r, maxRepeatable))
	if err != nil {
		return nil, err
	}
	if len(start) < maxRepeatable {
		return repeatable(bytes.NewReader(start))
	}

	used := false
	return func() (io.Reader, error) {
		if used {
			return nil, errNotRepeatable
		}
		used = true
		return io.MultiReader(bytes.NewReader(start), r), nil
	}, nil
}

// A contextReader stops when its context ends. Of the errors, only io.EOF itself matches io.EOF, because the
// library would take any such error for the end of the data.
type contextReader struct {
	ctx context.Context // io.Reader has no parameter for it
	r   io.Reader
}

func (c contextReader) Read(b []byte) (int, error) {
	if err := c.ctx.Err(); err != nil {
		return 0, err
	}
	n, err := c.r.Read(b)
	if err != io.EOF && errors.Is(err, io.EOF) {
		return n, errors.New(err.Error())
	}
	return n, err
}

func (s *Store) put(session *session, name, temp string, r io.Reader) error {
	client := session.client
	f, err := s.create(client, name, temp)
	if err != nil {
		return s.explainWrite(client, "create", err)
	}

	_, err = f.ReadFromWithConcurrency(r, parallelRequests)
	if _, canSync := client.HasExtension("fsync@openssh.com"); canSync && err == nil {
		err = f.Sync()
	}

	markErr := make(chan error, 1)
	go func() { markErr <- s.checkMark(session) }()
	err = cmp.Or(err, f.Close())
	if err := <-markErr; err != nil {
		return err
	}
	if err != nil {
		return s.explainWrite(client, "write", err)
	}
	return rename(client, temp, s.path(name))
}

// create creates a temporary file and its directories. Only an unmarked store creates its own directory.
func (s *Store) create(client *sftp.Client, name, temp string) (*sftp.File, error) {
	const flags = os.O_WRONLY | os.O_CREATE | os.O_EXCL
	f, err := client.OpenFile(temp, flags)
	if !errors.Is(err, fs.ErrNotExist) {
		return f, err
	}

	if !s.marked.Load() {
		if err := client.MkdirAll(s.path(".")); err != nil {
			return nil, err
		}
	}
	if err := s.makeDirs(client, path.Dir(name)); err != nil {
		return nil, err
	}
	return client.OpenFile(temp, flags)
}

func (s *Store) makeDirs(client *sftp.Client, dir string) error {
	if dir == "." {
		return nil
	}
	if err := s.makeDirs(client, path.Dir(dir)); err != nil {
		return err
	}

	err := client.Mkdir(s.path(dir))
	if err == nil {
		_ = client.Chmod(s.path(dir), 0o700) // not every server has modes
		return nil
	}
	if _, statErr := client.Stat(s.path(dir)); statErr == nil { // the protocol has no code for EEXIST
		return nil
	}
	return err
}

// rename replaces a file. Without OpenSSH's extension, the file is briefly missing. Backups overwrite only
// files that they can do without.
func rename(client *sftp.Client, from, to string) error {
	if _, ok := client.HasExtension("posix-rename@openssh.com"); ok {
		return client.PosixRename(from, to)
	}
	if client.Rename(from, to) == nil {
		return nil
	}
	if _, err := client.Stat(from); err != nil {
		return err
	}
	if err := client.Remove(to); err != nil {
		return err
	}
	return client.Rename(from, to)
}

// explainWrite recognizes a full disk, for which the protocol has only the code "Failure".
func (s *Store) explainWrite(client *sftp.Client, action string, err error) error {
	if _, isStatus := errors.AsType[*sftp.StatusError](err); !isStatus {
		return fmt.Errorf("%s: %w", action, err)
	}

	const nearlyFull = 1 << 20
	st, statErr := client.StatVFS(s.path("."))
	if statErr == nil && st.Bavail*st.Frsize < nearlyFull {
		return clusterbackup.ErrFull
	}
	return fmt.Errorf("%s: %w; the disk or the user's quota may be full", action, err)
}

// Package volumesource reads the files that "skein volume import" copies into a volume: from a local
// directory, from a tar archive, or from a directory on another host through ssh.
package volumesource

import (
	"archive/tar"
	"context"
	"io"
	"os"
	"strings"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/volumearchive"
)

// Options control how a source is read.
type Options struct {
	Stdin  io.Reader
	Stderr io.Writer // receives the messages of ssh
	// Strip is the number of leading elements to remove from the names in a tar archive. If it is
	// nil, an archive that has all files in one directory is rejected as ambiguous.
	Strip       *int
	Sudo        bool // read a remote directory as root
	IgnoreLocks bool // accept the files that a running database leaves in its directory

	Warn func(text string)
	// Progress receives the number of bytes read, and an estimate of the total or 0.
	Progress func(done, total int64)
}

// An addFunc receives the entries of a source. Its arguments are those of volumearchive.Writer.Add.
type addFunc func(name string, h *tar.Header, content io.Reader) error

// A Source is a tree of files.
type Source struct {
	opt Options
	// read passes every entry to add. It returns nil only if the entries were complete.
	read func(ctx context.Context, add addFunc) error
}

// Parse returns the source that text names: "-", an ssh URL, a directory or a tar archive.
func Parse(text string, opt Options) (*Source, error) {
	s := &Source{opt: opt}
	isTar := true
	isRemote := strings.HasPrefix(text, sshScheme)
	switch info, err := os.Stat(text); {
	case isRemote:
		remote, err := parseRemote(text)
		if err != nil {
			return nil, clierr.Usage("use ssh://[USER@]HOST[:PORT]/PATH", "invalid source %q: %v", text, err)
		}
		isTar = false
		s.read = func(ctx context.Context, add addFunc) error { return remote.read(ctx, &s.opt, add) }
	case text == "-":
		s.read = func(_ context.Context, add addFunc) error { return readArchive(opt.Stdin, &s.opt, add) }
	case err != nil:
		f := clierr.Unreadable(err)
		if strings.Contains(text, ":") {
			f.Hint = "for a directory on another host, use ssh://[USER@]HOST[:PORT]/PATH"
		}
		return nil, f
	case info.IsDir():
		isTar = false
		s.read = func(ctx context.Context, add addFunc) error { return readDir(ctx, text, &s.opt, add) }
	default:
		s.read = func(_ context.Context, add addFunc) error { return readArchiveFile(text, &s.opt, add) }
	}
	switch {
	case opt.Sudo && !isRemote:
		return nil, clierr.Usage("to read local files as root, run skein itself with sudo", "--sudo requires an ssh:// source")
	case opt.Strip != nil && !isTar:
		return nil, clierr.Usage("", "--strip-components requires a tar archive")
	case opt.Strip != nil && *opt.Strip < 0:
		return nil, clierr.Usage("", "--strip-components must not be negative")
	}
	return s, nil
}

// CopyTo adds the source's files to w. After an error, the caller must not complete the archive.
func (s *Source) CopyTo(ctx context.Context, w *volumearchive.Writer) error {
	found := inspection{opt: &s.opt}
	err := s.read(ctx, func(name string, h *tar.Header, content io.Reader) error {
		if err := found.add(name, h); err != nil {
			return err
		}
		return w.Add(name, h, content)
	})
	if err != nil {
		return err
	}
	return found.finish()
}

// A meter reports the bytes that are read through it.
type meter struct {
	io.Reader
	done, total int64
	report      func(done, total int64)
}

func (m *meter) Read(b []byte) (int, error) {
	n, err := m.Reader.Read(b)
	m.done += int64(n)
	m.report(m.done, m.total)
	return n, err
}

const hintStop = `stop the programs that write to it, for example with "docker compose stop", and run the command again`

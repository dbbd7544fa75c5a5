//go:build kernel

package runc

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/skein-dev/skein/runtime/container"
)

// upper returns the host path of a container's writable layer.
func (s *fixture) upper(id container.ID) string {
	return filepath.Join(s.dir, "layers", id.String(), "upper")
}

// copyOut copies a path out of a container and returns the file contents by name, and the notices.
func (s *fixture) copyOut(id container.ID, target string) (map[string]string, []string) {
	s.t.Helper()
	var b bytes.Buffer
	notices, err := s.CopyOut(s.t.Context(), id, target, &b)
	s.must(err)
	out := map[string]string{}
	for r := tar.NewReader(&b); ; {
		h, err := r.Next()
		if errors.Is(err, io.EOF) {
			return out, notices
		}
		s.must(err)
		text, err := io.ReadAll(r)
		s.must(err)
		out[h.Name] = h.Linkname + string(text)
	}
}

func buildTar(entries ...tar.Header) io.Reader {
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	for _, h := range entries {
		text := h.Uname
		h.Uname = ""
		h.Size = int64(len(text))
		if err := w.WriteHeader(&h); err != nil {
			panic(err)
		}
		_, _ = io.WriteString(w, text)
	}
	_ = w.Close()
	return &b
}

// Symlinks in any element of a path resolve inside the container. Host files are never read or
// written.
func TestCopyDoesNotEscapeThroughSymlinks(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newFixture(t)
	s.serve()
	outside := filepath.Join(s.dir, "outside")
	s.must(os.Mkdir(outside, 0o755))
	s.must(os.WriteFile(filepath.Join(outside, "secret"), []byte("host content"), 0o644))
	id := s.start(s.newSpec("sleep"))
	up := s.upper(id)
	s.must(errors.Join(
		os.Symlink(outside, filepath.Join(up, "out")),
		os.Symlink("../../../../../../../../.."+outside, filepath.Join(up, "dots")),
		os.Symlink("/proc/1/root"+outside, filepath.Join(up, "magic")),
		os.Symlink(filepath.Join(outside, "secret"), filepath.Join(up, "file")),
	))
	for _, name := range []string{"out", "dots", "magic"} {
		if _, err := s.CopyOut(t.Context(), id, "/"+name+"/secret", io.Discard); err == nil {
			t.Errorf("read a host file through /%s", name)
		}
		_, err := s.CopyIn(t.Context(), id, container.CopySpec{Path: "/" + name + "/evil"}, buildTar(tar.Header{Name: "evil", Typeflag: tar.TypeReg, Mode: 0o644, Uname: "x"}))
		if err == nil {
			t.Errorf("wrote through /%s", name)
		}
	}
	if got, _ := s.copyOut(id, "/file"); got["file"] != filepath.Join(outside, "secret") {
		t.Errorf("symlink to a file was copied as %q, want the link itself", got)
	}
	// A symlink in the archive, followed by a file under it.
	_, err := s.CopyIn(t.Context(), id, container.CopySpec{Path: "/", Archive: true}, buildTar(
		tar.Header{Name: "sub", Typeflag: tar.TypeSymlink, Mode: 0o777, Linkname: outside},
		tar.Header{Name: "sub/evil", Typeflag: tar.TypeReg, Mode: 0o644, Uname: "x"},
	))
	if err == nil {
		t.Error("wrote through a symlink from the archive")
	}
	for _, name := range []string{"../evil", "a/../../evil", strings.Repeat("d/", 300) + "evil", strings.Repeat("x", 5000)} {
		if _, err := s.CopyIn(t.Context(), id, container.CopySpec{Path: "/", Archive: true}, buildTar(tar.Header{Name: name, Typeflag: tar.TypeReg, Mode: 0o644, Uname: "x"})); err == nil {
			t.Errorf("extracted the name %.40q", name)
		}
	}
	left, err := os.ReadDir(outside)
	s.must(err)
	if len(left) != 1 {
		t.Errorf("host directory changed: %v", left)
	}
}

// A directory that is swapped for a symlink during a copy is never followed.
func TestCopySymlinkRace(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newFixture(t)
	s.serve()
	id := s.start(s.newSpec("sleep"))
	outside := filepath.Join(s.dir, "outside")
	s.must(os.Mkdir(outside, 0o755))
	s.must(os.WriteFile(filepath.Join(outside, "a"), []byte("host content"), 0o644))
	root := filepath.Join("/proc", strconv.Itoa(s.status(id).PID), "root") // the container's own view
	s.must(os.MkdirAll(root+"/real", 0o755))
	s.must(os.WriteFile(root+"/real/a", []byte("inside"), 0o644))
	s.must(os.Symlink(outside, root+"/trap"))
	s.must(os.Mkdir(root+"/box", 0o755))
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		for ctx.Err() == nil {
			_ = os.Rename(root+"/real", root+"/box/d")
			_ = os.Rename(root+"/box/d", root+"/real")
			_ = os.Rename(root+"/trap", root+"/box/d")
			_ = os.Rename(root+"/box/d", root+"/trap")
		}
	}()
	for range 30 {
		var b bytes.Buffer
		_, err := s.CopyOut(t.Context(), id, "/box", &b)
		if strings.Contains(b.String(), "host content") {
			t.Fatal("copied a host file")
		}
		_ = err // the copy may fail when files disappear
		_, _ = s.CopyIn(t.Context(), id, container.CopySpec{Path: "/box/d"}, buildTar(tar.Header{Name: "evil", Typeflag: tar.TypeReg, Mode: 0o644, Uname: "x"}))
	}
	cancel()
	<-done
	if left, err := os.ReadDir(outside); err != nil || len(left) != 1 {
		t.Errorf("host directory changed: %v, %v", left, err)
	}
}

func TestCopySkipsSpecialFiles(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newFixture(t)
	s.serve()
	id := s.start(s.newSpec("sleep"))
	up := s.upper(id)
	s.must(errors.Join(
		os.Mkdir(filepath.Join(up, "d"), 0o755),
		syscall.Mkfifo(filepath.Join(up, "d/pipe"), 0o644),
		syscall.Mknod(filepath.Join(up, "d/null"), syscall.S_IFCHR|0o666, 1<<8|3),
		os.WriteFile(filepath.Join(up, "d/f"), []byte("x"), 0o644),
	))
	got, notices := s.copyOut(id, "/d")
	if len(got) != 2 || got["d/f"] != "x" || len(notices) != 2 {
		t.Errorf("got files %q and notices %q, want 2 of each", got, notices)
	}
	notices, err := s.CopyIn(t.Context(), id, container.CopySpec{Path: "/", Archive: true}, buildTar(tar.Header{Name: "dev2", Typeflag: tar.TypeBlock, Mode: 0o666, Devmajor: 8}))
	if _, statErr := os.Lstat(filepath.Join(up, "dev2")); err != nil || len(notices) != 1 || statErr == nil {
		t.Errorf("extracting a device: got %v, %q, want it skipped with a notice", err, notices)
	}
}

// growing is a writer that receives the copy of a file and appends the same bytes to the original
// file.
type growing struct {
	file *os.File
	copy bytes.Buffer
}

func (g *growing) Write(b []byte) (int, error) {
	if _, err := g.file.Write(b); err != nil {
		return 0, err
	}
	return g.copy.Write(b)
}

// A file that keeps growing is copied up to the size it had when it was opened.
func TestCopyGrowingFile(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newFixture(t)
	s.serve()
	id := s.start(s.newSpec("sleep"))
	f, err := os.Create(filepath.Join(s.upper(id), "log"))
	s.must(err)
	defer f.Close()
	const size = 4 << 20 // larger than the data in flight
	_, err = f.Write(bytes.Repeat([]byte("x"), size))
	s.must(err)
	out := &growing{file: f}
	_, err = s.CopyOut(t.Context(), id, "/log", out)
	s.must(err)
	r := tar.NewReader(&out.copy)
	h, err := r.Next()
	s.must(err)
	if n, err := io.Copy(io.Discard, r); err != nil || h.Name != "log" || n != size {
		t.Errorf("got %d bytes of %s, want %d: %v", n, h.Name, size, err)
	}
}

// Files are read and written with the permissions of the container's user.
func TestCopyUsesContainerCredentials(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newFixture(t)
	s.serve()
	spec := s.newSpec("sleep")
	spec.User = "redis"
	id := s.start(spec)
	up := s.upper(id)
	s.must(errors.Join(
		os.WriteFile(filepath.Join(up, "private"), []byte("root's"), 0o600),
		os.Mkdir(filepath.Join(up, "data"), 0o755), os.Chown(filepath.Join(up, "data"), 999, 998),
	))
	if _, err := s.CopyOut(t.Context(), id, "/private", io.Discard); err == nil {
		t.Error("the container's user read root's private file")
	}
	in := func(target string) error {
		_, err := s.CopyIn(t.Context(), id, container.CopySpec{Path: target}, buildTar(tar.Header{Name: "x", Typeflag: tar.TypeReg, Mode: 0o4755, Uname: "x"}))
		return err
	}
	if err := in("/x"); err == nil {
		t.Error("the container's user wrote to root's directory")
	}
	s.must(in("/data/x"))
	info, err := os.Stat(filepath.Join(up, "data/x"))
	s.must(err)
	st := info.Sys().(*syscall.Stat_t)
	if st.Uid != 999 || st.Gid != 998 || info.Mode() != 0o755 {
		t.Errorf("got %d:%d %s, want 999:998 and mode 0755", st.Uid, st.Gid, info.Mode())
	}
}

// Canceling the context stops the copy and its process.
func TestCopyCanceled(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newFixture(t)
	s.serve()
	id := s.start(s.newSpec("sleep"))
	ctx, cancel := context.WithCancel(t.Context())
	r, w := io.Pipe()
	done := make(chan error, 1)
	go func() {
		_, err := s.CopyIn(ctx, id, container.CopySpec{Path: "/big"}, r)
		_ = r.CloseWithError(err) // unblocks the writer
		done <- err
	}()
	_, err := w.Write(make([]byte, 1))
	s.must(err)
	cancel()
	select {
	case err := <-done:
		if !errors.Is(err, context.Canceled) {
			t.Errorf("got %v, want context.Canceled", err)
		}
	case <-time.After(10 * time.Second):
		t.Fatal("the copy did not stop")
	}
	_ = w.Close()
	if _, err := os.Lstat(filepath.Join(s.upper(id), "big")); err == nil {
		t.Error("a partial file was left behind")
	}
}

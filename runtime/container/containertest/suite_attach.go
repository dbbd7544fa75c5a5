package containertest

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"io"
	"strings"
	"sync"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/runtime/container"
)

// A matchWriter buffers its input and calls onMatch once the input contains substr.
type matchWriter struct {
	mu      sync.Mutex
	text    strings.Builder
	substr  string
	onMatch func()
}

func (h *matchWriter) Write(b []byte) (int, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.text.Write(b)
	if h.onMatch != nil && strings.Contains(h.text.String(), h.substr) {
		h.onMatch()
		h.onMatch = nil
	}
	return len(b), nil
}

func (h *matchWriter) String() string {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.text.String()
}

func (p *harness) startSpec(pod string, change func(*container.Spec), args ...string) container.ID {
	p.t.Helper()
	id := container.ID{Pod: pod, Name: "c"}
	p.must(p.Driver.Prepare(p.ctx, p.sandbox(pod)))
	spec := p.spec(id, args...)
	change(&spec)
	p.must(p.Driver.Start(p.ctx, spec))
	return id
}

func testAttach(p *harness) {
	id := p.startSpec("pod", func(s *container.Spec) { s.Stdin = true }, "lines")
	// Attach two clients. Both see the output caused by one client's input.
	ctx, cancel := context.WithCancel(p.ctx)
	stdinR, stdinW := io.Pipe()
	first := &matchWriter{substr: "got two", onMatch: cancel}
	awaitingSecond, secondAttached := context.WithCancel(p.ctx)
	second := &matchWriter{substr: "got one", onMatch: secondAttached}
	stderr := &matchWriter{}
	var wg sync.WaitGroup
	wg.Go(func() {
		_, err := p.Driver.Attach(ctx, id, container.AttachSpec{Stdin: stdinR, Stdout: first, Replay: true})
		if !errors.Is(err, context.Canceled) {
			p.t.Errorf("canceled Attach: got %v, want context.Canceled", err)
		}
		_ = stdinR.Close()
	})
	wg.Go(func() {
		defer secondAttached()
		code, err := p.Driver.Attach(p.ctx, id, container.AttachSpec{Stdout: second, Stderr: stderr, Replay: true})
		if err != nil || code == 0 {
			p.t.Errorf("Attach until exit = %d, %v; want a nonzero exit code", code, err)
		}
	})
	_, _ = io.WriteString(stdinW, "one\n")
	_, _ = io.WriteString(stdinW, "two\n")
	<-ctx.Done()
	<-awaitingSecond.Done() // otherwise the container could stop before that client attaches

	// Detaching leaves stdin open for the next client.
	ctx, cancel = context.WithCancel(p.ctx)
	third := &matchWriter{substr: "got three", onMatch: cancel}
	_, err := p.Driver.Attach(ctx, id, container.AttachSpec{Stdin: strings.NewReader("three\n"), Stdout: third, Replay: true})
	if !errors.Is(err, context.Canceled) {
		p.t.Errorf("second canceled Attach: got %v, want context.Canceled", err)
	}
	p.must(p.Driver.Stop(p.ctx, id, 0))
	wg.Wait()
	if want := "got one\ngot two\ngot three\n"; second.String() != want {
		p.t.Errorf("the read-only client got %q, want %q", second, want)
	}
	if _, err := p.Driver.Attach(p.ctx, id, container.AttachSpec{Stdout: second}); !errors.Is(err, container.ErrNotFound) {
		p.t.Errorf("Attach to an exited container: got %v, want ErrNotFound", err)
	}
}

func testAttachOnce(p *harness) {
	id := p.startSpec("pod", func(s *container.Spec) {
		s.Stdin = true
		s.StdinOnce = true
	}, "lines")
	out := &matchWriter{}
	code, err := p.Driver.Attach(p.ctx, id, container.AttachSpec{Stdin: strings.NewReader("one\n"), Stdout: out, Replay: true})
	if err != nil || code != 0 || out.String() != "got one\n" {
		p.t.Errorf("Attach = %d, %v with output %q; want exit code 0 and the echoed line", code, err, out)
	}
	noStdin := p.start("pod2", "c", "sleep")
	if _, err := p.Driver.Attach(p.ctx, noStdin, container.AttachSpec{Stdin: strings.NewReader("x"), Stdout: out}); !errors.Is(err, container.ErrNoInput) {
		p.t.Errorf("Attach with input to a container without stdin: got %v, want ErrNoInput", err)
	}
}

// archive builds a tar archive.
func archive(p *harness, entries ...tar.Header) io.Reader {
	p.t.Helper()
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	for _, h := range entries {
		text := h.Uname // Uname carries the file content
		h.Uname = ""
		h.Size = int64(len(text))
		h.ModTime = time.Unix(1700000000, 0)
		p.must(w.WriteHeader(&h))
		_, err := io.WriteString(w, text)
		p.must(err)
	}
	p.must(w.Close())
	return &b
}

func (p *harness) copyOut(id container.ID, src string) []string {
	p.t.Helper()
	var b bytes.Buffer
	_, err := p.Driver.CopyOut(p.ctx, id, src, &b)
	p.must(err)
	var out []string
	for r := tar.NewReader(&b); ; {
		h, err := r.Next()
		if errors.Is(err, io.EOF) {
			return out
		}
		p.must(err)
		text, err := io.ReadAll(r)
		p.must(err)
		if !h.ModTime.Equal(time.Unix(1700000000, 0)) && h.Typeflag != tar.TypeSymlink {
			p.t.Errorf("%s has unexpected mtime %s", h.Name, h.ModTime)
		}
		out = append(out, strings.TrimSpace(h.Name+" "+h.FileInfo().Mode().String()+" "+h.Linkname+string(text)))
	}
}

func testCopy(p *harness) {
	id := p.start("pod", "c", "sleep")
	in := archive(p,
		tar.Header{Name: "tree/", Typeflag: tar.TypeDir, Mode: 0o750},
		tar.Header{Name: "tree/a", Typeflag: tar.TypeReg, Mode: 0o640, Uname: "one"},
		tar.Header{Name: "tree/link", Typeflag: tar.TypeSymlink, Mode: 0o777, Linkname: "/etc/passwd"},
		tar.Header{Name: "tree/sub/", Typeflag: tar.TypeDir, Mode: 0o700},
		tar.Header{Name: "tree/sub/b", Typeflag: tar.TypeReg, Mode: 0o755, Uname: "\x00\xff"},
	)
	_, err := p.Driver.CopyIn(p.ctx, id, container.CopySpec{Path: "/here"}, in)
	p.must(err)
	want := []string{
		"here/ drwxr-x---", "here/a -rw-r----- one", "here/link Lrwxrwxrwx /etc/passwd",
		"here/sub/ drwx------", "here/sub/b -rwxr-xr-x \x00\xff",
	}
	if diff := cmp.Diff(want, p.copyOut(id, "/here")); diff != "" {
		p.t.Errorf("round trip (-want +got):\n%s", diff)
	}
	_, err = p.Driver.CopyIn(p.ctx, id, container.CopySpec{Path: "/here"}, archive(p, tar.Header{Name: "c", Typeflag: tar.TypeReg, Mode: 0o600, Uname: "in it"}))
	p.must(err)
	if diff := cmp.Diff([]string{"c -rw------- in it"}, p.copyOut(id, "/here/c")); diff != "" {
		p.t.Errorf("copy into a directory (-want +got):\n%s", diff)
	}
	_, err = p.Driver.CopyIn(p.ctx, id, container.CopySpec{Path: "/new", Archive: true}, archive(p, tar.Header{Name: "d", Typeflag: tar.TypeReg, Mode: 0o600, Uname: "x"}))
	p.must(err)
	if diff := cmp.Diff([]string{"d -rw------- x"}, p.copyOut(id, "/new/d")); diff != "" {
		p.t.Errorf("copy with Archive (-want +got):\n%s", diff)
	}
}

func testCopyMissing(p *harness) {
	id := p.start("pod", "c", "sleep")
	if _, err := p.Driver.CopyOut(p.ctx, id, "/no/such", io.Discard); err == nil {
		p.t.Error("CopyOut of a missing path succeeded")
	}
	p.must(p.Driver.Stop(p.ctx, id, 0))
	if _, err := p.Driver.CopyOut(p.ctx, id, "/", io.Discard); !errors.Is(err, container.ErrNotFound) {
		p.t.Errorf("CopyOut from an exited container: got %v, want ErrNotFound", err)
	}
}

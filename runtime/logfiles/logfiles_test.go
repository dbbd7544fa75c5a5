package logfiles

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/skein-dev/skein/runtime/container"
)

var (
	baseTime = time.Date(2026, 3, 1, 12, 0, 0, 5, time.UTC)
	web      = Source{ID: container.ID{Pod: "u1", Name: "web", Attempt: 2}, Namespace: "shop", Pod: "web-1"}
)

// A fixture holds fake container output and a log directory.
type fixture struct {
	*testing.T
	cfg   Config
	lines map[container.ID][]container.LogLine
}

func newFixture(t *testing.T) *fixture {
	dir := t.TempDir()
	s := &fixture{T: t, lines: map[container.ID][]container.LogLine{}}
	s.cfg = Config{
		Root: filepath.Join(dir, "log"), Records: filepath.Join(dir, "records"), Logger: slog.New(slog.DiscardHandler),
		Logs: func(_ context.Context, id container.ID, opt container.LogOptions, each func(container.LogLine) error) error {
			for _, l := range s.lines[id] {
				if l.Time.Before(opt.Since) {
					continue
				}
				if err := each(l); err != nil {
					return err
				}
			}
			return nil
		},
	}
	return s
}

func (s *fixture) addLine(id container.ID, at time.Duration, text string) {
	s.lines[id] = append(s.lines[id], container.LogLine{Time: baseTime.Add(at), Text: []byte(text)})
}

// set writes the output of the sources and waits until writing has finished. It uses a new Files
// each time, as a restarted agent would.
func (s *fixture) set(sources ...Source) {
	s.Helper()
	f := New(s.cfg)
	if err := f.Set(s.Context(), sources); err != nil {
		s.Fatal(err)
	}
	f.Wait()
}

func (s *fixture) read(name string) string {
	text, err := os.ReadFile(filepath.Join(s.cfg.Root, name))
	if err != nil {
		return "none"
	}
	return string(text)
}

func TestFileLayout(t *testing.T) {
	s := newFixture(t)
	s.lines[web.ID] = []container.LogLine{
		{Time: baseTime, Text: []byte("one")},
		{Time: baseTime.Add(time.Second), Stderr: true, Partial: true, Text: []byte("tw")},
		{Time: baseTime.Add(time.Second), Stderr: true, Text: []byte("o")},
	}
	s.set(web)
	want := "2026-03-01T12:00:00.000000005Z stdout F one\n2026-03-01T12:00:01.000000005Z stderr P tw\n2026-03-01T12:00:01.000000005Z stderr F o\n"
	if got := s.read("pods/shop_web-1_u1/web/2.log"); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
	links, err := filepath.Glob(filepath.Join(s.cfg.Root, "containers", "web-1_shop_web-*.log"))
	if err != nil || len(links) != 1 || len(filepath.Base(links[0])) != len("web-1_shop_web-.log")+64 {
		t.Fatalf("got links %v, %v, want one with a 64-digit ID", links, err)
	}
	if got, err := os.ReadFile(links[0]); err != nil || string(got) != want {
		t.Errorf("reading through the link returned %q, %v; want the content of the log file", got, err)
	}
}

func TestResumeAfterRestart(t *testing.T) {
	s := newFixture(t)
	s.addLine(web.ID, 0, "one")
	s.addLine(web.ID, time.Second, "two")
	s.set(web)
	// The last line is truncated, and the next line has the same timestamp as the last complete
	// one.
	path := filepath.Join(s.cfg.Root, web.file())
	f, err := os.OpenFile(path, os.O_APPEND|os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	_, werr := f.WriteString("2026-03-01T12:00:02.0000")
	if err := errors.Join(werr, f.Close()); err != nil {
		t.Fatal(err)
	}
	s.addLine(web.ID, time.Second, "three")
	s.addLine(web.ID, 2*time.Second, "four")
	s.set(web)
	s.set(web)
	var words []string
	for line := range strings.Lines(s.read(web.file())) {
		words = append(words, strings.Fields(line)[3])
	}
	if got := strings.Join(words, " "); got != "one two three four" {
		t.Errorf("got lines %s, want each line once", got)
	}
}

func TestRotation(t *testing.T) {
	s := newFixture(t)
	const n = 250
	long := strings.Repeat("x", 100<<10)
	for i := range n {
		s.addLine(web.ID, time.Duration(i)*time.Second, fmt.Sprint(i, " ", long))
	}
	s.set(web)
	s.set(web) // nothing is written twice
	older, newer := s.read(web.file()+".1"), s.read(web.file())
	if len(older) > maxSize+len(long)+100 || len(newer) > maxSize {
		t.Errorf("files have %d and %d bytes, want at most %d", len(older), len(newer), maxSize)
	}
	var numbers []string
	for line := range strings.Lines(older + newer) {
		numbers = append(numbers, strings.Fields(line)[3])
	}
	for i, number := range numbers {
		if want := fmt.Sprint(n - len(numbers) + i); number != want {
			t.Fatalf("line %d of %d has number %s, want %s", i, len(numbers), number, want)
		}
	}
	if len(numbers) < 110 {
		t.Errorf("got %d lines, want at least 110", len(numbers))
	}
}

func TestSweepRemovesOnlyOwnFiles(t *testing.T) {
	s := newFixture(t)
	old := web
	other := Source{ID: container.ID{Pod: "u2", Name: "db"}, Namespace: "shop", Pod: "db-0"}
	old.ID.Attempt = 1
	for _, src := range []Source{web, old, other} {
		s.addLine(src.ID, 0, "x")
	}
	foreign := filepath.Join(s.cfg.Root, "pods", "kube-system_of-others_u9", "c")
	if err := os.MkdirAll(foreign, 0o755); err != nil {
		t.Fatal(err)
	}
	s.set(web, old, other)
	s.set(web)
	if s.read(web.file()) == "none" || s.read(old.file()) != "none" || s.read(other.file()) != "none" {
		t.Error("after Set, want only the files of the remaining container")
	}
	if links, _ := filepath.Glob(filepath.Join(s.cfg.Root, "containers", "*")); len(links) != 1 {
		t.Errorf("got links %v, want one", links)
	}
	s.set()
	left, _ := filepath.Glob(filepath.Join(s.cfg.Root, "*", "*"))
	if _, err := os.Stat(foreign); err != nil || len(left) != 1 {
		t.Errorf("got %v, want only the other program's directory (Stat error: %v)", left, err)
	}
}

func TestFIFODoesNotBlock(t *testing.T) {
	s := newFixture(t)
	s.addLine(web.ID, 0, "x")
	rotated := filepath.Join(s.cfg.Root, web.file()+".1")
	if err := errors.Join(os.MkdirAll(filepath.Dir(rotated), 0o755), syscall.Mkfifo(rotated, 0o600)); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	f := New(s.cfg)
	if err := f.Set(ctx, []Source{web}); err != nil {
		t.Fatal(err)
	}
	done := make(chan struct{})
	go func() { f.Wait(); close(done) }()
	select {
	case <-done:
	case <-time.After(10 * time.Second):
		t.Error("shutdown is blocked on the FIFO")
	}
}

func TestSymlinkCannotEscapeRoot(t *testing.T) {
	s := newFixture(t)
	s.addLine(web.ID, 0, "x")
	outside := t.TempDir()
	if err := errors.Join(os.MkdirAll(s.cfg.Root, 0o755), os.Symlink(outside, filepath.Join(s.cfg.Root, podsDir))); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	f := New(s.cfg)
	_ = f.Set(ctx, []Source{web})
	f.Wait()
	if left, err := os.ReadDir(outside); err != nil || len(left) > 0 {
		t.Errorf("the symlink's target contains %v (error %v), want no files", left, err)
	}
}

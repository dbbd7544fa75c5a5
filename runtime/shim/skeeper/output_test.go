package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/skein-dev/skein/runtime/shim"
)

// open creates a container's log and returns both FIFOs once the shim is reading them.
func (s *fixture) open(id string, limit int64) (stdout, stderr *os.File) {
	s.t.Helper()
	streams, err := s.dir.OpenLog(id, shim.LogOptions{Limit: limit})
	stdout, stderr = streams[1], streams[2]
	if err == nil {
		err = s.dir.AwaitLog(s.t.Context(), id)
	}
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { _ = errors.Join(stdout.Close(), stderr.Close()) })
	return stdout, stderr
}

// text closes a container's log and returns all retained output.
func (s *fixture) text(id string) string {
	s.t.Helper()
	if err := s.dir.EndLog(s.t.Context(), id); err != nil {
		s.t.Fatal(err)
	}
	var out strings.Builder
	err := s.dir.ReadLog(s.t.Context(), id, shim.ReadOptions{Tail: -1}, func(l shim.Line) error {
		fmt.Fprintf(&out, "%d%s\n", l.Stream, l.Text)
		return nil
	})
	if err != nil {
		s.t.Fatal(err)
	}
	return out.String()
}

func TestOutputIsWrittenToDisk(t *testing.T) {
	t.Parallel()
	s := newFixture(t, "agent")
	s.start()
	s.expect("agent")
	stdout, stderr := s.open("c", 0)
	_, _ = stdout.WriteString("hello\n")
	_, _ = stderr.WriteString("oops\n")
	if got := s.text("c"); got != "1hello\n2oops\n" && got != "2oops\n1hello\n" {
		t.Errorf("log = %q, want one line on each stream", got)
	}
	for _, name := range []string{shim.PipeOut, shim.PipeErr} {
		if exists(filepath.Join(s.dir.LogDir("c"), name)) {
			t.Errorf("%s was left behind", name)
		}
	}
	if err := s.dir.RemoveLog("c"); err != nil {
		t.Error(err)
	}
	if entries, err := os.ReadDir(s.dir.Logs()); err != nil || len(entries) != 0 {
		t.Errorf("left behind: %v, %v", entries, err)
	}
}

// Output written while no shim is running, or during a reload, stays in the FIFO.
func TestOutputOutlivesShims(t *testing.T) {
	t.Parallel()
	s := newFixture(t, "agent")
	s.start()
	s.expect("agent")
	stdout, _ := s.open("c", 0)
	var want strings.Builder
	writeLines := func(n int) {
		for range n {
			line := strconv.Itoa(want.Len()) + "\n"
			want.WriteString("1" + line)
			_, _ = stdout.WriteString(line)
		}
	}
	writeLines(100)
	for range 5 { // SIGHUP while the container writes
		if err := os.Remove(s.dir.ShimPID()); err != nil {
			t.Fatal(err)
		}
		_ = s.cmd.Process.Signal(syscall.SIGHUP)
		writeLines(2000)
		s.await(string(s.dir), func() bool { return exists(s.dir.ShimPID()) })
	}
	_ = s.cmd.Process.Kill()
	_ = s.cmd.Wait()
	writeLines(1000)
	s.start()
	s.expect("agent")
	writeLines(100)
	if got := s.text("c"); got != want.String() {
		t.Errorf("got %d bytes, want %d", len(got), want.Len())
	}
}

// FIFOs are in memory if the directory exists. The shim also handles FIFOs
// on disk, and FIFOs that disappeared in a reboot.
func TestFIFOsAreInMemory(t *testing.T) {
	t.Parallel()
	s := newFixture(t, "agent")
	s.start()
	s.expect("agent")
	before, _ := s.open("before", 0)
	s.must(os.Mkdir(s.dir.Memory(), 0o700))
	c, _ := s.open("c", 0)
	_, _ = s.open("boot", 0)
	for id, want := range map[string]string{"before": s.dir.LogDir("before"), "c": s.dir.Memory(), "boot": s.dir.Memory()} {
		if path := s.dir.Pipe(id, shim.PipeOut); !exists(path) || !strings.HasPrefix(path, want+"/") {
			t.Errorf("the FIFO of %s is %s, want it in %s", id, path, want)
		}
	}
	_ = s.cmd.Process.Kill()
	_ = s.cmd.Wait()
	for _, f := range []*os.File{before, c} {
		_, _ = f.WriteString("hello\n")
	}
	s.must(os.RemoveAll(filepath.Dir(s.dir.Pipe("boot", shim.PipeOut))))
	s.start()
	s.expect("agent")
	for _, id := range []string{"before", "c"} {
		if got := s.text(id); got != "1hello\n" {
			t.Errorf("log of %s = %q, want one line on stdout", id, got)
		}
	}
	if !exists(filepath.Join(s.dir.LogDir("boot"), shim.ClosedFile)) {
		t.Error("the log of a container from a previous boot is still open")
	}
	if entries, err := os.ReadDir(filepath.Join(s.dir.Memory(), "pipes")); err != nil || len(entries) > 0 {
		t.Errorf("left in memory: %v, %v", entries, err)
	}
}

func (s *fixture) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func TestOutputIsBounded(t *testing.T) {
	t.Parallel()
	s := newFixture(t, "agent")
	s.start()
	s.expect("agent")
	const limit = 64 << 10
	stdout, _ := s.open("c", limit)
	for i := range 40000 {
		fmt.Fprintln(stdout, i)
	}
	text := s.text("c")
	if !strings.HasSuffix(text, "139998\n139999\n") {
		t.Errorf("the log ends with %q, want the last lines that were written", text[max(0, len(text)-40):])
	}
	var size int64
	for _, name := range []string{shim.CurrentLog, shim.RotatedLog} {
		info, err := os.Stat(filepath.Join(s.dir.LogDir("c"), name))
		if err != nil {
			t.Fatal(err)
		}
		size += info.Size()
	}
	if size > limit || size < limit/3 {
		t.Errorf("got %d bytes on disk, want at most %d and at least a third of that", size, limit)
	}
}

// A follower that is slower than the container misses rotated output. The follower gets a notice
// with the number of missed lines instead, and never gets a line that was not written.
func TestSlowFollowerGetsRotationNotice(t *testing.T) {
	t.Parallel()
	s := newFixture(t, "agent")
	s.start()
	s.expect("agent")
	const lines, limit = 40000, 64 << 10
	// All remaining output is written between the reader's first and second line.
	write := func(id string, stdout *os.File) {
		var all []byte
		for i := 1; i < lines; i++ {
			all = fmt.Appendf(all, "a line of %d\n", i)
		}
		for piece := range slices.Chunk(all, 1000) { // so that files end in the middle of lines
			_, _ = stdout.Write(piece)
		}
		s.must(s.dir.EndLog(t.Context(), id))
	}
	// Raw output includes the start of a line that counts as missed, which may lack only its newline.
	// The reader sends that newline separately. No frame is that short, because all sizes are even.
	const cutMark = " (cut)"
	check := func(got []string) {
		t.Helper()
		next := 0
		notices := 0
		for i, line := range got {
			var n int
			if _, err := fmt.Sscanf(strings.ReplaceAll(line, ",", ""), "[skein: %d lines were lost to log rotation before they were read]", &n); err == nil {
				next += n
				notices++
				continue
			}
			want := "a line of " + strconv.Itoa(next)
			if start, cut := strings.CutSuffix(line, cutMark); cut && strings.HasPrefix(want, start) && strings.HasPrefix(got[i+1], "[skein: ") {
				continue
			}
			if line != want {
				t.Fatalf("line %q, want %q", line, want)
			}
			next++
		}
		if next != lines || notices == 0 {
			t.Errorf("got %d lines, delivered or counted in %d notices, want %d", next, notices, lines)
		}
	}
	stdout, _ := s.open("lines", limit)
	_, _ = stdout.WriteString("a line of 0\n")
	var got []string
	s.must(s.dir.ReadLog(t.Context(), "lines", shim.ReadOptions{Tail: -1, Follow: true}, func(l shim.Line) error {
		got = append(got, string(l.Text))
		if len(got) == 1 {
			write("lines", stdout)
		}
		return nil
	}))
	check(got)

	stdout, _ = s.open("bytes", limit)
	_, _ = stdout.WriteString("a line of 0\n")
	var text strings.Builder
	s.must(s.dir.FollowLog(t.Context(), "bytes", shim.FromFirst, func(stream byte, _ time.Time, data []byte) error {
		if notice := shim.Notice(stream, data); notice != "" {
			data = []byte(notice + "\n")
		} else if string(data) == "\n" {
			data = []byte(cutMark + "\n")
		}

		text.Write(data)
		if text.Len() == len(data) {
			write("bytes", stdout)
		}
		return nil
	}))
	check(strings.Split(strings.TrimSpace(text.String()), "\n"))
}

func TestMemoryUseWithManyWriters(t *testing.T) {
	t.Parallel()
	s := newFixture(t, "agent")
	s.start()
	s.expect("agent")
	const containers = 100
	var files []*os.File
	for i := range containers {
		stdout, stderr := s.open(fmt.Sprintf("c%d", i), 1<<20)
		files = append(files, stdout, stderr)
	}
	line := strings.Repeat("y", 199) + "\n"
	for range 100 {
		for _, f := range files {
			if _, err := f.WriteString(strings.Repeat(line, 4)); err != nil {
				t.Fatal(err)
			}
		}
	}
	for i := range containers {
		if err := s.dir.EndLog(t.Context(), fmt.Sprintf("c%d", i)); err != nil {
			t.Fatal(err)
		}
	}
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", s.cmd.Process.Pid))
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(text)) {
		if rest, ok := strings.CutPrefix(line, "VmHWM:"); ok {
			var kb int
			_, _ = fmt.Sscan(rest, &kb)
			t.Logf("peak RSS %d KiB", kb)
			if kb > 8<<10 {
				t.Errorf("peak RSS %d KiB, want at most 8 MiB", kb)
			}
		}
	}
	if info, err := os.Stat(binary); err != nil || info.Size() > 3<<20 {
		t.Errorf("shim binary size = %v, %v; want at most 3 MiB", info.Size(), err)
	}
}

// Without a shim, EndLog closes the log without draining it.
func TestEndLogWithoutShim(t *testing.T) {
	t.Parallel()
	d := shim.Dir(t.TempDir())
	if err := d.Create(); err != nil {
		t.Fatal(err)
	}
	streams, err := d.OpenLog("c", shim.LogOptions{})
	stdout, stderr := streams[1], streams[2]
	if err != nil {
		t.Fatal(err)
	}
	defer stdout.Close()
	defer stderr.Close()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := d.EndLog(ctx, "c"); err != nil {
		t.Error(err)
	}
	err = d.ReadLog(t.Context(), "c", shim.ReadOptions{Tail: -1, Follow: true}, func(shim.Line) error { return nil })
	if err != nil {
		t.Error(err)
	}
}

func TestNoHeavyImports(t *testing.T) {
	t.Parallel()
	out, err := exec.Command("go", "list", "-deps", ".").Output()
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range strings.Fields(string(out)) {
		switch {
		case name == "fmt", name == "net", strings.HasPrefix(name, "encoding"), strings.HasPrefix(name, "golang.org/"):
			t.Errorf("the shim imports %s", name)
		}
	}
}

// The rotated file of a container with little output eventually expires.
func TestRotatedLogExpires(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	s := newSink(dir)
	defer s.close()
	old := filepath.Join(dir, shim.RotatedLog)
	if err := os.WriteFile(old, []byte("x"), 0o600); err != nil {
		t.Fatal(err)
	}
	now := time.Now()
	s.expire(now.Add(rotatedLogRetention - time.Hour))
	if _, err := os.Stat(old); err != nil {
		t.Errorf("removed too early: %v", err)
	}
	s.expire(now.Add(rotatedLogRetention + time.Hour))
	if _, err := os.Stat(old); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("not removed after the retention period: %v", err)
	}
	if _, err := os.Stat(filepath.Join(dir, shim.CurrentLog)); err != nil {
		t.Errorf("the current file was removed: %v", err)
	}
}

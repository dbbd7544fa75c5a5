package shim

import (
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"github.com/skein-dev/skein/internal/dev/testtier"
)

func newDir(t *testing.T) Dir {
	t.Helper()
	d := Dir(t.TempDir())
	if err := d.Create(); err != nil {
		t.Fatal(err)
	}
	return d
}

func TestExitRoundTrip(t *testing.T) {
	t.Parallel()
	d := newDir(t)
	want := Exit{PID: 42, Start: 1234567, Status: 3 << 8, Time: time.Unix(1700000000, 5)}
	if err := d.WriteExit(want); err != nil {
		t.Fatal(err)
	}
	got, err := d.ReadExit(42, 1234567)
	if err != nil || got != want {
		t.Errorf("ReadExit = %+v, %v; want %+v", got, err, want)
	}
	if got.Code() != 3 || got.Signal() != 0 {
		t.Errorf("code %d, signal %d; want 3, 0", got.Code(), got.Signal())
	}
	if _, err := d.ReadExit(42, 1234568); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("ReadExit with another start time: got %v, want ErrNotExist", err)
	}
	if got, err := d.FindExit(42, 1234560); err != nil || got != want {
		t.Errorf("FindExit = %+v, %v; want %+v", got, err, want)
	}
	if _, err := d.FindExit(42, 1234568); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("FindExit with a later start time: got %v, want ErrNotExist", err)
	}
	if err := errors.Join(d.RemoveExit(42, 1234567), d.RemoveExit(42, 1234567)); err != nil {
		t.Errorf("calling RemoveExit twice returned %v, want nil", err)
	}
	if list, err := d.ListExits(); err != nil || len(list) != 0 {
		t.Errorf("ListExits after removal = %v, %v; want none", list, err)
	}
}

func TestExitAfterSignal(t *testing.T) {
	t.Parallel()
	e := Exit{Status: syscall.WaitStatus(syscall.SIGKILL)}
	if e.Code() != 137 || e.Signal() != 9 {
		t.Errorf("code %d, signal %d; want 137, 9", e.Code(), e.Signal())
	}
}

func FuzzParseExit(f *testing.F) {
	f.Add("42-17", "256 1700000000000000000\n")
	f.Add("42", "")
	f.Add("-", "a b c")
	f.Fuzz(func(t *testing.T, name, text string) {
		e, err := parseExit(name, text)
		if err == nil && (e.Code() < 0 && !e.Status.Stopped() && !e.Status.Continued()) && e.Status.Exited() {
			t.Errorf("exited with a negative code: %+v", e)
		}
	})
}

func TestStatWithUnusualName(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	odd := dir + "/a) S 1 (b"
	sleep, err := exec.LookPath("sleep")
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(sleep, odd); err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), odd, "100")
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	p, err := Find(cmd.Process.Pid)
	if err != nil {
		t.Fatal(err)
	}
	s, err := p.Stat()
	if err != nil || s.Parent != os.Getpid() || s.Start == 0 || s.Start != p.Start {
		t.Errorf("Stat = %+v, %v; want a child of %d", s, err, os.Getpid())
	}
	other := p
	other.Start++
	if _, err := other.Stat(); !errors.Is(err, ErrNoProcess) {
		t.Errorf("Stat with another start time: got %v, want ErrNoProcess", err)
	}
	other = p
	other.Boot = "another"
	if _, err := other.Stat(); !errors.Is(err, ErrNoProcess) {
		t.Errorf("Stat with another boot ID: got %v, want ErrNoProcess", err)
	}
	_ = cmd.Process.Kill()
	_ = cmd.Wait()
	if _, err := p.Stat(); !errors.Is(err, ErrNoProcess) {
		t.Errorf("Stat after exit: got %v, want ErrNoProcess", err)
	}
}

func TestHeaderRoundTrip(t *testing.T) {
	t.Parallel()
	testtier.Check(t, func(t *rapid.T) {
		want := Header{
			Stream: rapid.SampledFrom([]byte{Stdout, Stderr, Lost}).Draw(t, "stream"),
			Len:    rapid.IntRange(0, MaxFrame).Draw(t, "len"),
			Time:   rapid.Int64Min(0).Draw(t, "time"),
		}
		var b [HeaderLen]byte
		want.Put(b[:])
		got, ok := parseHeader(b[:])
		if !ok {
			t.Fatalf("failed to parse %+v", want)
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Fatal(diff)
		}
	})
}

// However the output is split into frames, the assembled lines equal what was written.
func TestAssemblerPreservesOutput(t *testing.T) {
	t.Parallel()
	testtier.Check(t, func(t *rapid.T) {
		var want, got [2]strings.Builder
		a := newAssembler(func(l Line) error {
			if len(l.Text) > MaxLine {
				t.Fatalf("got a line of %d bytes, longer than MaxLine", len(l.Text))
			}
			got[l.Stream-1].Write(l.Text)
			if !l.Partial {
				got[l.Stream-1].WriteByte('\n')
			}
			return nil
		})
		for range rapid.IntRange(0, 20).Draw(t, "frames") {
			stream := rapid.SampledFrom([]byte{Stdout, Stderr}).Draw(t, "stream")
			var text string
			for range rapid.IntRange(0, 4).Draw(t, "pieces") {
				text += strings.Repeat("x", rapid.SampledFrom([]int{0, 1, 80, MaxLine - 1, MaxLine, MaxLine + 1}).Draw(t, "run"))
				text += rapid.SampledFrom([]string{"", "\n", "\n\n"}).Draw(t, "end")
			}
			want[stream-1].WriteString(text)
			if err := a.add(stream, time.Time{}, []byte(text)); err != nil {
				t.Fatal(err)
			}
		}
		for i := range want {
			want[i].WriteString("\n") // terminate the last line, so that no flush is needed
			if err := a.add(byte(i+1), time.Time{}, []byte("\n")); err != nil {
				t.Fatal(err)
			}
			if want[i].String() != got[i].String() {
				t.Fatalf("stream %d: wrote %d bytes and got %d bytes, want identical output", i+1, want[i].Len(), got[i].Len())
			}
		}
	})
}

// A power failure may leave the reload file empty. ReloadArgs must then fail, so that the shim
// re-executes itself.
func TestEmptyReloadFile(t *testing.T) {
	t.Parallel()
	d := newDir(t)
	if err := os.WriteFile(d.Reload(), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if args, err := d.ReloadArgs(); err == nil {
		t.Errorf("ReloadArgs = %q, want an error", args)
	}
}

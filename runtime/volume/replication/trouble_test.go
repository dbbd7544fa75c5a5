package replication

import (
	"context"
	"errors"
	"io"
	"os"
	"strings"
	"testing"
	"time"
)

func copyOnce(t *testing.T, to, from *Store) Report {
	t.Helper()
	r, err := to.copyOne(t.Context(), from, single{ID: "v1", Generation: 1})
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func TestADamagedCopyIsFoundAndMended(t *testing.T) {
	a := volumeWith(t, "v1", 1, map[string]string{"a": strings.Repeat("one", 20000), "b": "two", "c/d": "three"})
	b := Open(memoryDir(t))
	copyOnce(t, b, a)
	if c, err := b.Verify(t.Context(), "v1"); err != nil || c.Damaged != 0 {
		t.Fatalf("verify a good copy: got %+v, %v", c, err)
	}
	path := b.copy("v1", dataDir, "a")
	info, err := os.Stat(path)
	if err != nil {
		t.Fatal(err)
	}
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	_, err = f.WriteAt([]byte("x"), 40000)
	if err := errors.Join(err, f.Close(), os.Chtimes(path, info.ModTime(), info.ModTime()), os.Remove(b.copy("v1", dataDir, "c/d"))); err != nil {
		t.Fatal(err)
	}
	c, err := b.Verify(t.Context(), "v1")
	if err != nil || c.Damaged != 3 { // a, c/d, and the time of its folder
		t.Fatalf("verify a damaged copy: got %+v, %v; want 3 damaged", c, err)
	}
	if r := copyOnce(t, b, a); r.Copy.Damaged != 0 || r.Copy.Number != 2 {
		t.Errorf("the next copy: got %+v", r.Copy)
	}
	if diff := look(t, a.volume("v1", dataDir)).differs(look(t, b.copy("v1", dataDir))); diff != "" {
		t.Errorf("the copy after it was mended:\n%s", diff)
	}
}

func TestACopyThatSomebodyWroteToIsMended(t *testing.T) {
	a := volumeWith(t, "v1", 1, map[string]string{"a": "one", "b": "two"})
	dir := memoryDir(t)
	copyOnce(t, Open(dir), a)
	write(t, Open(dir).copy("v1", dataDir, "a"), "somebody's")
	copyOnce(t, Open(dir), a)
	wantText(t, Open(dir).copy("v1", dataDir, "a"), "one")
}

func TestAVolumeWhoseDiskIsMissingErasesNoCopy(t *testing.T) {
	for name, lose := range map[string]func(s *Store) error{
		"its folder": func(s *Store) error { return os.RemoveAll(s.volume("v1")) },
		"its marker": func(s *Store) error { return ignoreMissing(os.Remove(s.volume("v1", identityFile))) },
		"all in it": func(s *Store) error {
			return errors.Join(os.RemoveAll(s.volume("v1")), os.MkdirAll(s.volume("v1", dataDir), 0o700))
		},
	} {
		t.Run(name, func(t *testing.T) {
			a := volumeWith(t, "v1", 1, map[string]string{"a": "one"})
			b := Open(memoryDir(t))
			copyOnce(t, b, a)
			write(t, a.volume("v1", dataDir, "a"), "two")
			_, err := b.copyOne(t.Context(), a, single{ID: "v1", Generation: 1, Progress: func(Progress) {
				if err := lose(a); err != nil {
					t.Fatal(err)
				}
			}})
			if err == nil {
				t.Error("a copy was made of nothing")
			}
			if _, err := b.copyOne(t.Context(), a, single{ID: "v1", Generation: 1}); !errors.Is(err, ErrNoVolume) {
				t.Errorf("the next copy: got %v, want ErrNoVolume", err)
			}
			wantText(t, b.copy("v1", dataDir, "a"), "one")
		})
	}
}

func TestWhatWouldFreezeForTooLongIsNotFrozen(t *testing.T) {
	a := volumeWith(t, "v1", 1, map[string]string{"a": "one"})
	b := Open(memoryDir(t))
	busy := func(Progress) { write(t, a.volume("v1", dataDir, "a"), time.Now().String()) }
	freeze := func(ctx context.Context, work func(context.Context) error) error {
		t.Error("it was frozen")
		return work(ctx)
	}
	_, err := b.copyOne(t.Context(), a, single{ID: "v1", Generation: 1, Progress: busy, Freeze: freeze, MaxFreeze: time.Nanosecond})
	if !errors.Is(err, ErrFreeze) {
		t.Errorf("got %v, want ErrFreeze", err)
	}
}

func TestAVolumeThatRestsIsNotFrozen(t *testing.T) {
	a := volumeWith(t, "v1", 1, map[string]string{"a": "one"})
	b := Open(memoryDir(t))
	time.Sleep(2 * clockTick) // the times of files tick by the wall clock
	freeze := func(ctx context.Context, work func(context.Context) error) error {
		t.Error("it was frozen")
		return work(ctx)
	}
	r, err := b.copyOne(t.Context(), a, single{ID: "v1", Generation: 1, Freeze: freeze})
	if err != nil || r.Passes != 2 {
		t.Errorf("got %+v, %v; want 2 passes", r, err)
	}
	wantText(t, b.copy("v1", dataDir, "a"), "one")
}

// stubborn waits for the other side though it was closed, as the server of a call does.
type stubborn struct{ io.ReadWriter }

func (stubborn) Close() error { return nil }

func TestAPromotionEndsACopyThatComesIn(t *testing.T) {
	for name, listens := range map[string]bool{"between two changes": true, "before it was greeted": false} {
		t.Run(name, func(t *testing.T) {
			a := volumeWith(t, "v1", 1, map[string]string{"a": "one"})
			b := Open(memoryDir(t))
			copyOnce(t, b, a)
			here, there := pipe() // of a node that was lost just now
			received := make(chan error, 1)
			go func() {
				_, err := b.Receive(t.Context(), stubborn{there}, Target{ID: "v1", Generation: 1})
				received <- err
			}()
			if _, err := here.Write(frameJSON(frameHello, greeting{Protocol: protocolBuild, ID: "v1", Generation: 1})); err != nil {
				t.Fatal(err)
			}
			for kind := byte(0); listens && kind != frameIndex; {
				var err error
				if kind, _, err = readFrame(here); err != nil {
					t.Fatal(err)
				}
			}
			if listens {
				go func() { _, _ = io.Copy(io.Discard, here) }()
			}
			if _, err := b.Promote(t.Context(), "v1", 2); err != nil {
				t.Fatal(err)
			}
			_ = here.Close()
			if err := <-received; err == nil {
				t.Error("the copy that came in was taken")
			}
			wantText(t, b.volume("v1", dataDir, "a"), "one")
		})
	}
}

func TestACopyWhoseDataSomebodyRemovedIsMadeAnew(t *testing.T) {
	a := volumeWith(t, "v1", 1, map[string]string{"a": "one"})
	b := Open(memoryDir(t))
	copyOnce(t, b, a)
	if err := os.RemoveAll(b.copy("v1", dataDir)); err != nil {
		t.Fatal(err)
	}
	if _, err := b.Promote(t.Context(), "v1", 2); !errors.Is(err, ErrNoCopy) {
		t.Errorf("promote what is not there: got %v, want ErrNoCopy", err)
	}
	copyOnce(t, b, a)
	wantText(t, b.copy("v1", dataDir, "a"), "one")
}

// TestACommittedCopyOutlivesADamagedIndex has the agent end between the commit and the first
// change, after some or after all, and the disk lose the index meanwhile.
func TestACommittedCopyOutlivesADamagedIndex(t *testing.T) {
	for step, whole := range map[string]int64{"committed": 2, "file c/e": 0, "sync": 2} {
		t.Run(step, func(t *testing.T) {
			a := volumeWith(t, "v1", 1, map[string]string{"a": "one", "b": "two", "c/d": "three"})
			dir := memoryDir(t)
			copyOnce(t, Open(dir), a)
			write(t, a.volume("v1", dataDir, "a"), "changed")
			write(t, a.volume("v1", dataDir, "c/e"), "new")
			b := Open(dir)
			b.step = func(at string) {
				if at == step {
					panic(errCrash)
				}
			}
			here, there := pipe()
			ended := make(chan any, 1)
			go func() {
				defer func() { ended <- recover(); _ = there.Close() }()
				_, _ = b.Receive(t.Context(), there, Target{ID: "v1", Generation: 1})
			}()
			if _, err := a.sendOne(t.Context(), here, single{ID: "v1", Generation: 1}); err == nil {
				t.Fatal("it was copied")
			}
			if how, _ := (<-ended).(error); !errors.Is(how, errCrash) {
				t.Fatalf("it ended with %v", how)
			}
			b = Open(dir)
			write(t, b.copy("v1", indexFile), "damaged")
			if c, err := b.finish(t.Context(), "v1"); err != nil || c.Number != whole {
				t.Errorf("got %+v, %v; want number %d", c, err, whole)
			}
			copyOnce(t, b, a)
			if diff := look(t, a.volume("v1", dataDir)).differs(look(t, b.copy("v1", dataDir))); diff != "" {
				t.Errorf("the next copy:\n%s", diff)
			}
		})
	}
}

// TestACommittedCopyIsAppliedOnceMore has the agent end when all files of the copy are in place,
// one of which was sent in part before it went or became another name of a second one.
func TestACommittedCopyIsAppliedOnceMore(t *testing.T) {
	long := strings.Repeat("0123456789abcdef", 4<<10) // four blocks
	for name, change := range map[string]func(path, other string) error{
		"removed":           func(path, _ string) error { return os.Remove(path) },
		"a name of another": func(path, other string) error { return errors.Join(os.Remove(path), os.Link(other, path)) },
		"a link":            func(path, _ string) error { return errors.Join(os.Remove(path), os.Symlink("a", path)) },
		"a folder with a file": func(path, _ string) error {
			return errors.Join(os.Remove(path), os.Mkdir(path, 0o700), os.WriteFile(path+"/x", nil, 0o600))
		},
	} {
		t.Run(name, func(t *testing.T) {
			a := volumeWith(t, "v1", 1, map[string]string{"a": long, "b": long + "b"})
			dir := memoryDir(t)
			copyOnce(t, Open(dir), a)
			write(t, a.volume("v1", dataDir, "b"), "changed"+long[7:]+"b")
			b := Open(dir)
			b.step = func(at string) {
				if at == "write the index" {
					panic(errCrash)
				}
			}
			here, there := pipe()
			ended := make(chan any, 1)
			go func() {
				defer func() { ended <- recover(); _ = there.Close() }()
				_, _ = b.Receive(t.Context(), there, Target{ID: "v1", Generation: 1})
			}()
			changed, greeting := false, int64(0)
			_, _ = a.sendOne(t.Context(), here, single{
				ID: "v1", Generation: 1,
				Progress: func(p Progress) {
					if p.Pass == 0 {
						greeting = p.Sent
					}
					if changed || p.Sent == greeting { // until a part of it was sent
						return
					}
					changed = true
					if err := change(a.volume("v1", dataDir, "b"), a.volume("v1", dataDir, "a")); err != nil {
						t.Error(err)
					}
				},
				Freeze: func(ctx context.Context, work func(context.Context) error) error { return work(ctx) },
			})
			if how, _ := (<-ended).(error); !errors.Is(how, errCrash) || !changed {
				t.Fatalf("it ended with %v, changed: %v", how, changed)
			}
			b = Open(dir)
			if c, err := b.finish(t.Context(), "v1"); err != nil || c.Number != 2 {
				t.Errorf("got %+v, %v; want number 2", c, err)
			}
			if diff := look(t, a.volume("v1", dataDir)).differs(look(t, b.copy("v1", dataDir))); diff != "" {
				t.Errorf("the copy:\n%s", diff)
			}
		})
	}
}

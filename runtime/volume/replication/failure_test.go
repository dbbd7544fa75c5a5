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

func TestDamagedReplicaIsRepaired(t *testing.T) {
	a := volumeWith(t, "v1", 1, map[string]string{"a": strings.Repeat("one", 20000), "b": "two", "c/d": "three"})
	b := Open(memoryDir(t))
	copyOnce(t, b, a)
	if c, err := b.Verify(t.Context(), "v1"); err != nil || c.Damaged != 0 {
		t.Fatalf("Verify of an intact replica = %+v, %v; want no damage", c, err)
	}
	path := b.replicaPath("v1", dataDir, "a")
	info, err := os.Stat(path)
	if err != nil {
		t.Fatal(err)
	}
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	_, err = f.WriteAt([]byte("x"), 40000)
	if err := errors.Join(err, f.Close(), os.Chtimes(path, info.ModTime(), info.ModTime()), os.Remove(b.replicaPath("v1", dataDir, "c/d"))); err != nil {
		t.Fatal(err)
	}
	c, err := b.Verify(t.Context(), "v1")
	if err != nil || c.Damaged != 3 { // a, c/d, and the mtime of c
		t.Fatalf("Verify of a damaged replica: got %+v, %v; want 3 damaged", c, err)
	}
	if r := copyOnce(t, b, a); r.Replica.Damaged != 0 || r.Replica.Number != 2 {
		t.Errorf("replica after the next transfer = %+v, want number 2 and no damage", r.Replica)
	}
	if diff := describeTree(t, a.volumePath("v1", dataDir)).diff(describeTree(t, b.replicaPath("v1", dataDir))); diff != "" {
		t.Errorf("replica after the repair:\n%s", diff)
	}
}

func TestModifiedReplicaIsRepaired(t *testing.T) {
	a := volumeWith(t, "v1", 1, map[string]string{"a": "one", "b": "two"})
	dir := memoryDir(t)
	copyOnce(t, Open(dir), a)
	write(t, Open(dir).replicaPath("v1", dataDir, "a"), "modified")
	copyOnce(t, Open(dir), a)
	wantText(t, Open(dir).replicaPath("v1", dataDir, "a"), "one")
}

func TestMissingSourceDoesNotEraseReplica(t *testing.T) {
	for name, lose := range map[string]func(s *Store) error{
		"directory missing": func(s *Store) error { return os.RemoveAll(s.volumePath("v1")) },
		"identity missing":  func(s *Store) error { return ignoreMissing(os.Remove(s.volumePath("v1", identityFile))) },
		"contents missing": func(s *Store) error {
			return errors.Join(os.RemoveAll(s.volumePath("v1")), os.MkdirAll(s.volumePath("v1", dataDir), 0o700))
		},
	} {
		t.Run(name, func(t *testing.T) {
			a := volumeWith(t, "v1", 1, map[string]string{"a": "one"})
			b := Open(memoryDir(t))
			copyOnce(t, b, a)
			write(t, a.volumePath("v1", dataDir, "a"), "two")
			_, err := b.copyOne(t.Context(), a, single{ID: "v1", Generation: 1, Progress: func(Progress) {
				if err := lose(a); err != nil {
					t.Fatal(err)
				}
			}})
			if err == nil {
				t.Error("transfer of a missing volume succeeded")
			}
			if _, err := b.copyOne(t.Context(), a, single{ID: "v1", Generation: 1}); !errors.Is(err, ErrNoVolume) {
				t.Errorf("next transfer: got %v, want ErrNoVolume", err)
			}
			wantText(t, b.replicaPath("v1", dataDir, "a"), "one")
		})
	}
}

func TestNoFreezeBeyondMaxFreeze(t *testing.T) {
	a := volumeWith(t, "v1", 1, map[string]string{"a": "one"})
	b := Open(memoryDir(t))
	busy := func(Progress) { write(t, a.volumePath("v1", dataDir, "a"), time.Now().String()) }
	freeze := func(ctx context.Context, work func(context.Context) error) error {
		t.Error("unexpected freeze")
		return work(ctx)
	}
	_, err := b.copyOne(t.Context(), a, single{ID: "v1", Generation: 1, Progress: busy, Freeze: freeze, MaxFreeze: time.Nanosecond})
	if !errors.Is(err, ErrFreeze) {
		t.Errorf("got %v, want ErrFreeze", err)
	}
}

func TestIdleVolumeIsNotFrozen(t *testing.T) {
	a := volumeWith(t, "v1", 1, map[string]string{"a": "one"})
	b := Open(memoryDir(t))
	time.Sleep(2 * clockTick) // file timestamps use the real clock
	freeze := func(ctx context.Context, work func(context.Context) error) error {
		t.Error("unexpected freeze")
		return work(ctx)
	}
	r, err := b.copyOne(t.Context(), a, single{ID: "v1", Generation: 1, Freeze: freeze})
	if err != nil || r.Passes != 2 {
		t.Errorf("got %+v, %v; want 2 passes", r, err)
	}
	wantText(t, b.replicaPath("v1", dataDir, "a"), "one")
}

// uninterruptible is a connection whose Close does not interrupt reads, like the server side of an
// RPC.
type uninterruptible struct{ io.ReadWriter }

func (uninterruptible) Close() error { return nil }

func TestPromoteCancelsIncomingTransfer(t *testing.T) {
	for name, listens := range map[string]bool{"between two frames": true, "during the handshake": false} {
		t.Run(name, func(t *testing.T) {
			a := volumeWith(t, "v1", 1, map[string]string{"a": "one"})
			b := Open(memoryDir(t))
			copyOnce(t, b, a)
			sendEnd, recvEnd := pipe() // simulates a sender that was just lost
			received := make(chan error, 1)
			go func() {
				_, err := b.Receive(t.Context(), uninterruptible{recvEnd}, Target{ID: "v1", Generation: 1})
				received <- err
			}()
			if _, err := sendEnd.Write(frameJSON(frameHello, helloMsg{Protocol: protocolVersion, ID: "v1", Generation: 1})); err != nil {
				t.Fatal(err)
			}
			for kind := byte(0); listens && kind != frameIndex; {
				var err error
				if kind, _, err = readFrame(sendEnd); err != nil {
					t.Fatal(err)
				}
			}
			if listens {
				go func() { _, _ = io.Copy(io.Discard, sendEnd) }()
			}
			if _, err := b.Promote(t.Context(), "v1", 2); err != nil {
				t.Fatal(err)
			}
			_ = sendEnd.Close()
			if err := <-received; err == nil {
				t.Error("Receive succeeded after the promotion")
			}
			wantText(t, b.volumePath("v1", dataDir, "a"), "one")
		})
	}
}

func TestRemovedReplicaIsRecreated(t *testing.T) {
	a := volumeWith(t, "v1", 1, map[string]string{"a": "one"})
	b := Open(memoryDir(t))
	copyOnce(t, b, a)
	if err := os.RemoveAll(b.replicaPath("v1", dataDir)); err != nil {
		t.Fatal(err)
	}
	if _, err := b.Promote(t.Context(), "v1", 2); !errors.Is(err, ErrNoReplica) {
		t.Errorf("Promote without data: got %v, want ErrNoReplica", err)
	}
	copyOnce(t, b, a)
	wantText(t, b.replicaPath("v1", dataDir, "a"), "one")
}

// TestCommittedUpdateSurvivesCorruptIndex crashes the receiver after the commit, with none, some or
// all of the changes applied, and then corrupts the index.
func TestCommittedUpdateSurvivesCorruptIndex(t *testing.T) {
	for step, wantNumber := range map[string]int64{"committed": 2, "file c/e": 0, "sync": 2} {
		t.Run(step, func(t *testing.T) {
			a := volumeWith(t, "v1", 1, map[string]string{"a": "one", "b": "two", "c/d": "three"})
			dir := memoryDir(t)
			copyOnce(t, Open(dir), a)
			write(t, a.volumePath("v1", dataDir, "a"), "changed")
			write(t, a.volumePath("v1", dataDir, "c/e"), "new")
			b := Open(dir)
			b.step = func(at string) {
				if at == step {
					panic(errCrash)
				}
			}
			sendEnd, recvEnd := pipe()
			done := make(chan any, 1)
			go func() {
				defer func() { done <- recover(); _ = recvEnd.Close() }()
				_, _ = b.Receive(t.Context(), recvEnd, Target{ID: "v1", Generation: 1})
			}()
			if _, err := a.sendOne(t.Context(), sendEnd, single{ID: "v1", Generation: 1}); err == nil {
				t.Fatal("transfer succeeded, want an error")
			}
			if exitErr, _ := (<-done).(error); !errors.Is(exitErr, errCrash) {
				t.Fatalf("receiver exited with %v, want a crash", exitErr)
			}
			b = Open(dir)
			write(t, b.replicaPath("v1", indexFile), "damaged")
			if c, err := b.finish(t.Context(), "v1"); err != nil || c.Number != wantNumber {
				t.Errorf("got %+v, %v; want number %d", c, err, wantNumber)
			}
			copyOnce(t, b, a)
			if diff := describeTree(t, a.volumePath("v1", dataDir)).diff(describeTree(t, b.replicaPath("v1", dataDir))); diff != "" {
				t.Errorf("replica after the next transfer:\n%s", diff)
			}
		})
	}
}

// TestCommittedUpdateIsReapplied crashes the receiver after all files are in place. One of the
// files was partly sent before it was deleted or replaced on the sender.
func TestCommittedUpdateIsReapplied(t *testing.T) {
	long := strings.Repeat("0123456789abcdef", 4<<10) // four blocks
	for name, change := range map[string]func(path, other string) error{
		"removed":                 func(path, _ string) error { return os.Remove(path) },
		"replaced by a hard link": func(path, other string) error { return errors.Join(os.Remove(path), os.Link(other, path)) },
		"replaced by a symlink":   func(path, _ string) error { return errors.Join(os.Remove(path), os.Symlink("a", path)) },
		"replaced by a directory": func(path, _ string) error {
			return errors.Join(os.Remove(path), os.Mkdir(path, 0o700), os.WriteFile(path+"/x", nil, 0o600))
		},
	} {
		t.Run(name, func(t *testing.T) {
			a := volumeWith(t, "v1", 1, map[string]string{"a": long, "b": long + "b"})
			dir := memoryDir(t)
			copyOnce(t, Open(dir), a)
			write(t, a.volumePath("v1", dataDir, "b"), "changed"+long[7:]+"b")
			b := Open(dir)
			b.step = func(at string) {
				if at == "write the index" {
					panic(errCrash)
				}
			}
			sendEnd, recvEnd := pipe()
			done := make(chan any, 1)
			go func() {
				defer func() { done <- recover(); _ = recvEnd.Close() }()
				_, _ = b.Receive(t.Context(), recvEnd, Target{ID: "v1", Generation: 1})
			}()
			changed := false
			var helloBytes int64
			_, _ = a.sendOne(t.Context(), sendEnd, single{
				ID: "v1", Generation: 1,
				Progress: func(p Progress) {
					if p.Pass == 0 {
						helloBytes = p.Sent
					}
					if changed || p.Sent == helloBytes { // wait until part of the file has been sent
						return
					}
					changed = true
					if err := change(a.volumePath("v1", dataDir, "b"), a.volumePath("v1", dataDir, "a")); err != nil {
						t.Error(err)
					}
				},
				Freeze: func(ctx context.Context, work func(context.Context) error) error { return work(ctx) },
			})
			if exitErr, _ := (<-done).(error); !errors.Is(exitErr, errCrash) || !changed {
				t.Fatalf("receiver exited with %v, changed = %v; want a crash after the change", exitErr, changed)
			}
			b = Open(dir)
			if c, err := b.finish(t.Context(), "v1"); err != nil || c.Number != 2 {
				t.Errorf("got %+v, %v; want number 2", c, err)
			}
			if diff := describeTree(t, a.volumePath("v1", dataDir)).diff(describeTree(t, b.replicaPath("v1", dataDir))); diff != "" {
				t.Errorf("replica:\n%s", diff)
			}
		})
	}
}

//go:build kernel

package sftpstore

import (
	"bytes"
	"crypto/ed25519"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/backup/clusterbackup"
	"github.com/skein-dev/skein/internal/backup/storetest"
	"github.com/skein-dev/skein/internal/dev/testsshd"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// startServer returns an OpenSSH server, and a Login that it accepts.
func startServer(t testing.TB, roundTrip time.Duration) (*testsshd.Server, Login) {
	t.Helper()
	server := testsshd.Start(t, roundTrip)
	location, err := ParseLocation("sftp://root@" + server.Address + "/")
	must(t, err)

	login := Login{
		Location: location, Key: ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)),
		HostKey: HostKey{Fingerprint: server.Fingerprint()}, DialTCP: new(net.Dialer).DialContext,
	}
	line, err := AuthorizedKey(login.Key)
	must(t, err)
	server.Authorize(line)
	return server, login
}

// openMarked marks a directory through the server, and returns its Store.
func openMarked(t testing.TB, login Login, dir string) *Store {
	t.Helper()
	login.Location.Path = dir
	store := New(Config{Location: login.Location, Dial: login.Dial})
	t.Cleanup(store.Close)
	must(t, clusterbackup.Mark(t.Context(), store, false))
	store.RequireMark()
	return store
}

func TestStore(t *testing.T) {
	t.Parallel()
	_, login := startServer(t, 0)
	storetest.Run(t, func(t *testing.T) clusterbackup.Store {
		return openMarked(t, login, filepath.Join(t.TempDir(), "new/skein"))
	})
}

func TestLargeStream(t *testing.T) {
	t.Parallel()
	_, login := startServer(t, 0)
	store := openMarked(t, login, t.TempDir())

	data := storetest.Data(maxRepeatable + 5)
	must(t, store.Put(t.Context(), storetest.Record, bytes.NewBuffer(data), 0))
	storetest.Check(t, store, storetest.Record, data)
}

func TestLogin(t *testing.T) {
	t.Parallel()
	server, login := startServer(t, 0)
	store := openMarked(t, login, t.TempDir())
	pinned := server.Fingerprint()

	server.ReplaceHostKey()
	store.Close()
	_, err := store.List(t.Context())
	changed, ok := errors.AsType[*HostKeyError](err)
	if !ok || changed.Want.Fingerprint != pinned || changed.Got.Fingerprint != server.Fingerprint() {
		t.Fatalf("List() after the host key has changed = %v", err)
	}

	server.Authorize("")
	login.HostKey = HostKey{}
	if seen, err := login.Try(t.Context()); !errors.Is(err, ErrKeyRefused) || seen != changed.Got {
		t.Errorf("Try() with an unauthorized key = %v, %v", seen, err)
	}
	if _, err := login.Dial(t.Context()); err == nil || errors.Is(err, ErrKeyRefused) {
		t.Errorf("Dial() without a host key = %v, want no attempt", err)
	}
}

func TestLostConnection(t *testing.T) {
	t.Parallel()
	server, login := startServer(t, 0)
	store := openMarked(t, login, t.TempDir())
	data := storetest.Data(5 << 20)

	for name, test := range map[string]struct {
		cuts []int64
		run  func()
	}{
		"Put":  {[]int64{1, 400, 3 << 20, 5<<20 + 15000}, func() { storetest.Put(t, store, storetest.Pack, data) }},
		"Open": {[]int64{1, 400, 3 << 20}, func() { storetest.Check(t, store, storetest.Pack, data) }},
		"List": {[]int64{1, 600}, func() { storetest.CheckList(t, store, map[string]int64{storetest.Pack: 5 << 20}) }},
	} {
		storetest.Put(t, store, storetest.Pack, data)
		for _, after := range test.cuts {
			before := server.Connections.Load()
			server.CutAfter(after)
			test.run()
			if server.Connections.Load() == before {
				t.Errorf("%s was not interrupted after %d bytes", name, after)
			}
			storetest.Check(t, store, storetest.Pack, data)
		}
	}
}

func TestMissingDisk(t *testing.T) {
	t.Parallel()
	_, login := startServer(t, 0)
	mountPoint := filepath.Join(t.TempDir(), "usb")
	store := openMarked(t, login, mountPoint)
	storetest.Put(t, store, storetest.Record, nil)

	must(t, os.Rename(mountPoint, mountPoint+"-away"))
	must(t, os.Mkdir(mountPoint, 0o700))
	_, openErr := store.Open(t.Context(), storetest.Record)
	_, listErr := store.List(t.Context())
	putErr := store.Put(t.Context(), storetest.Pack, bytes.NewReader(nil), 0)
	for _, err := range []error{openErr, listErr, putErr, store.Remove(t.Context(), storetest.Record)} {
		if !errors.Is(err, clusterbackup.ErrUnmarked) || errors.Is(err, fs.ErrNotExist) {
			t.Errorf("got %v, want ErrUnmarked", err)
		}
	}
	if entries, _ := os.ReadDir(mountPoint); len(entries) > 0 {
		t.Errorf("the mount point has the entries %v", entries)
	}

	openMarked(t, login, mountPoint)
	must(t, os.Chtimes(filepath.Join(mountPoint, clusterbackup.MarkFile), time.Time{}, time.Now().Add(-time.Hour)))
	if err := store.Remove(t.Context(), storetest.Record); !errors.Is(err, clusterbackup.ErrOtherDisk) {
		t.Errorf("Remove() on another disk = %v", err)
	}
}

func TestFullDisk(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	must(t, unix.Mount("tmpfs", dir, "tmpfs", 0, "size=4m"))
	t.Cleanup(func() { unix.Unmount(dir, unix.MNT_DETACH) })
	_, login := startServer(t, 0)
	store := openMarked(t, login, dir)
	storetest.Put(t, store, storetest.Record, storetest.Data(100))

	if err := store.Put(t.Context(), storetest.Record, bytes.NewReader(storetest.Data(5<<20)), 0); !errors.Is(err, clusterbackup.ErrFull) {
		t.Errorf("Put() = %v, want ErrFull", err)
	}
	storetest.CheckList(t, store, map[string]int64{storetest.Record: 100})
	storetest.Check(t, store, storetest.Record, storetest.Data(100))
}

// BenchmarkDistantServer uses a network with a round-trip time of 20 ms.
func BenchmarkDistantServer(b *testing.B) {
	_, login := startServer(b, 20*time.Millisecond)
	dir := b.TempDir()
	store := openMarked(b, login, dir)
	pack := storetest.Data(8 << 20)
	storetest.Put(b, store, storetest.Pack, pack)

	inParallel := func(b *testing.B, op func() error) {
		b.SetBytes(int64(len(pack) * store.Parallelism()))
		for b.Loop() {
			var group errgroup.Group
			for range store.Parallelism() {
				group.Go(op)
			}
			must(b, group.Wait())
		}
	}
	b.Run("write", func(b *testing.B) {
		inParallel(b, func() error { return store.Put(b.Context(), storetest.Pack, bytes.NewReader(pack), 0) })
	})
	b.Run("read", func(b *testing.B) {
		inParallel(b, func() error {
			r, err := store.Open(b.Context(), storetest.Pack)
			if err != nil {
				return err
			}
			defer r.Close()
			_, err = io.Copy(io.Discard, r)
			return err
		})
	})
	b.Run("list-100-backups", func(b *testing.B) {
		for i := range 100 {
			storetest.Put(b, clusterbackup.Dir(dir), fmt.Sprintf("2026-12-20T030000Z-%06x/backup.json", i), nil)
		}
		for b.Loop() {
			_, err := store.List(b.Context())
			must(b, err)
		}
	})
}

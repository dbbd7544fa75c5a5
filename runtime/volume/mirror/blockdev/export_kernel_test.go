//go:build kernel

package blockdev

import (
	"bytes"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"runtime/debug"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// A gatedDevice reads as ones. Its writes wait until the gate is closed.
type gatedDevice struct {
	gate   chan struct{}
	writes atomic.Int32 // that have started
}

func (*gatedDevice) Size() int64           { return imageSize }
func (*gatedDevice) Flush() error          { return nil }
func (*gatedDevice) Zero(_, _ int64) error { return nil }

func (*gatedDevice) ReadAt(p []byte, _ int64) (int, error) {
	return copy(p, bytes.Repeat([]byte{1}, len(p))), nil
}

func (d *gatedDevice) WriteAt(p []byte, _ int64) (int, error) {
	d.writes.Add(1)
	<-d.gate
	return len(p), nil
}

// openExport exports a device and opens it, until unexport is called. It uses a raw descriptor, because
// the runtime's poller must not wait for this process.
func openExport(t *testing.T, x *Exporter, path string, d Device) (fd int, unexport func()) {
	check(t, x.Export(path, d))
	fd, err := unix.Open(path, unix.O_RDWR|unix.O_CLOEXEC, 0)
	check(t, err)

	var st unix.Stat_t
	check(t, unix.Fstat(fd, &st)) // makes the kernel read the size

	unexport = sync.OnceFunc(func() {
		check(t, unix.Close(fd))
		check(t, Unmount(path))
	})
	t.Cleanup(unexport)
	return fd, unexport
}

func expectOnes(t *testing.T, fd int) {
	t.Helper()
	got := make([]byte, 2*maxRequest)
	n, err := unix.Pread(fd, got, 0)
	check(t, err)
	if n != len(got) || bytes.Count(got, []byte{1}) != n {
		t.Fatalf("read %d bytes with %d ones, want %d", n, bytes.Count(got, []byte{1}), len(got))
	}
}

func eventually(t *testing.T, what string, done func() bool) {
	t.Helper()
	deadline := time.Now().Add(time.Minute)
	for !done() {
		if time.Now().After(deadline) {
			t.Fatalf("timed out waiting until %s", what)
		}
		time.Sleep(time.Millisecond)
	}
}

func countEntries(t *testing.T, dir string) int {
	entries, err := os.ReadDir(dir)
	check(t, err)
	return len(entries)
}

// anonymousMemory returns the bytes that the process has in use, apart from files.
func anonymousMemory(t *testing.T) int64 {
	debug.FreeOSMemory()
	statm, err := os.ReadFile("/proc/self/statm")
	check(t, err)

	var size, resident, shared int64 // in pages
	_, err = fmt.Sscan(string(statm), &size, &resident, &shared)
	check(t, err)
	return (resident - shared) * int64(os.Getpagesize())
}

func TestIdleExportsHoldNoThreadOrBuffer(t *testing.T) {
	isolateMounts(t)
	const devices = 100
	dir := t.TempDir()
	x := NewExporter(slog.Default())
	x.workers.spareTimeout = 10 * time.Millisecond

	threads := countEntries(t, "/proc/self/task")
	memory := anonymousMemory(t)
	var closers []func()
	for i := range devices {
		fd, closeExport := openExport(t, x, filepath.Join(dir, strconv.Itoa(i)), &gatedDevice{})
		expectOnes(t, fd)
		closers = append(closers, closeExport)
	}

	eventually(t, "the devices have no threads", func() bool { return countEntries(t, "/proc/self/task")-threads < devices/4 })
	eventually(t, "the devices have no buffers", func() bool { return anonymousMemory(t)-memory < devices*maxRequest/4 })

	const descriptorsPerDevice = 2 // the test's, and the connection
	descriptors := countEntries(t, "/proc/self/fd")
	for _, closeExport := range closers {
		closeExport()
	}
	eventually(t, "the connections are closed", func() bool {
		return countEntries(t, "/proc/self/fd") <= descriptors-devices*descriptorsPerDevice
	})
}

func TestWaitingWritesDelayNoOtherDevice(t *testing.T) {
	isolateMounts(t)
	dir := t.TempDir()
	x := NewExporter(slog.Default())

	stalled := &gatedDevice{gate: make(chan struct{})}
	stalledFD, _ := openExport(t, x, filepath.Join(dir, "stalled"), stalled)
	otherFD, _ := openExport(t, x, filepath.Join(dir, "other"), &gatedDevice{})

	// Before Linux 6.2, a FUSE file has one synchronous write at a time. Those of a loop device are not.
	loop, err := Attach(filepath.Join(dir, "stalled"))
	check(t, err)
	defer loop.Close()
	writer, err := unix.Open(loop.Name(), unix.O_WRONLY|unix.O_DIRECT|unix.O_CLOEXEC, 0)
	check(t, err)
	defer unix.Close(writer)

	data, err := unix.Mmap(-1, 0, maxRequests*maxRequest, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANON)
	check(t, err)
	defer unix.Munmap(data)

	var writing sync.WaitGroup
	defer writing.Wait()
	openGate := sync.OnceFunc(func() { close(stalled.gate) })
	defer openGate()
	writing.Go(func() {
		if n, err := unix.Pwrite(writer, data, 0); n != len(data) || err != nil {
			t.Errorf("wrote %d bytes (%v), want %d", n, err, len(data))
		}
	})

	eventually(t, "the writes wait", func() bool { return stalled.writes.Load() >= maxWrites })
	expectOnes(t, otherFD)
	if got := stalled.writes.Load(); got != maxWrites {
		t.Errorf("%d writes are in progress, want %d", got, maxWrites)
	}

	openGate()
	writing.Wait()
	expectOnes(t, stalledFD)
}

// BenchmarkExport measures requests that go through a loop device to another process.
func BenchmarkExport(b *testing.B) {
	for _, bench := range []struct {
		name     string
		size     int
		parallel int
		do       func(fd int, p []byte, off int64) (int, error)
	}{
		{"read-4K", 4 << 10, 1, unix.Pread},
		{"read-4K-parallel", 4 << 10, 8, unix.Pread},
		{"write-4K-sync", 4 << 10, 1, writeAndSync},
		{"write-4K-sync-parallel", 4 << 10, 8, writeAndSync},
		{"read-4M", 4 << 20, 1, unix.Pread},
		{"write-4M", 4 << 20, 1, unix.Pwrite},
	} {
		b.Run(bench.name, func(b *testing.B) {
			v := newImage(b)
			loop := v.attach()
			defer v.failDevice()
			defer loop.Close()
			fd, err := unix.Open(loop.Name(), unix.O_RDWR|unix.O_DIRECT|unix.O_CLOEXEC, 0)
			check(b, err)
			defer unix.Close(fd)

			b.SetBytes(int64(bench.size))
			b.ResetTimer()
			var started atomic.Int64
			var all sync.WaitGroup
			for range bench.parallel {
				buf, err := unix.Mmap(-1, 0, bench.size, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANON)
				check(b, err)
				all.Go(func() {
					defer unix.Munmap(buf)
					for i := started.Add(1); i <= int64(b.N); i = started.Add(1) {
						if _, err := bench.do(fd, buf, 3*i*int64(bench.size)%imageSize); err != nil {
							b.Error(err)
							return
						}
					}
				})
			}
			all.Wait()
			b.StopTimer()
		})
	}
}

func writeAndSync(fd int, p []byte, off int64) (int, error) {
	n, err := unix.Pwrite(fd, p, off)
	if err != nil {
		return n, err
	}
	return n, unix.Fdatasync(fd)
}

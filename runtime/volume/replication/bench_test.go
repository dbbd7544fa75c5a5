package replication

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// createFiles creates 10,000 files of up to 100 KiB in 100 directories.
func createFiles(b *testing.B, dir string) []string {
	b.Helper()
	r := rand.New(rand.NewPCG(1, 1))
	body := make([]byte, 200<<10)
	for i := range body {
		body[i] = byte(r.Uint32())
	}
	var out []string
	for i := range 10_000 {
		at := filepath.Join(dir, fmt.Sprint("folder-", i/100), fmt.Sprint("file-", i))
		from := r.IntN(100 << 10)
		if err := os.MkdirAll(filepath.Dir(at), 0o755); err != nil {
			b.Fatal(err)
		}
		if err := os.WriteFile(at, body[from:from+r.IntN(100<<10)], 0o644); err != nil {
			b.Fatal(err)
		}
		out = append(out, at)
	}
	return out
}

func cpuTime() time.Duration {
	var u unix.Rusage
	_ = unix.Getrusage(unix.RUSAGE_SELF, &u)
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// benchReplicate replicates a volume repeatedly and reports freeze times. If busy is not empty,
// that file is written constantly. change is called at the start of each freeze.
func benchReplicate(b *testing.B, a, to *Store, busy string, change func()) {
	b.Helper()
	var frozen []time.Duration
	var spent time.Duration // total CPU time of all freezes
	sent := int64(0)
	for b.Loop() {
		write := func(Progress) {
			if busy == "" {
				return
			}
			if err := os.WriteFile(busy, []byte(time.Now().String()), 0o644); err != nil {
				b.Fatal(err)
			}
		}
		write(Progress{})
		r, err := to.copyOne(b.Context(), a, single{ID: "v1", Generation: 1, Progress: write, Freeze: func(ctx context.Context, work func(context.Context) error) error {
			change()
			start := time.Now()
			used := cpuTime()
			defer func() {
				frozen = append(frozen, time.Since(start))
				spent += cpuTime() - used
			}()
			return work(ctx)
		}})
		if err != nil {
			b.Fatal(err)
		}
		sent += r.Sent
	}
	slices.Sort(frozen)
	if len(frozen) > 0 {
		b.ReportMetric(frozen[len(frozen)/2].Seconds()*1000, "frozen-p50-ms")
		b.ReportMetric(spent.Seconds()*1000/float64(len(frozen)), "frozen-cpu-ms")
		b.ReportMetric(frozen[len(frozen)*99/100].Seconds()*1000, "frozen-p99-ms")
	}
	b.ReportMetric(float64(sent)/float64(b.N)/(1<<20), "MB-sent/op")
}

// BenchmarkFrozenFiles changes 20 MB among 10,000 files just before the final pass, which is more
// than is expected in practice.
func BenchmarkFrozenFiles(b *testing.B) {
	a := volumeWith(b, "v1", 1, nil)
	files := createFiles(b, a.volumePath("v1", dataDir))
	to := Open(b.TempDir())
	if _, err := to.copyOne(b.Context(), a, single{ID: "v1", Generation: 1}); err != nil {
		b.Fatal(err)
	}
	r := rand.New(rand.NewPCG(2, 2))
	body := make([]byte, 100<<10)
	modify := func() {
		for range 200 {
			for i := range body {
				body[i] = byte(r.Uint32())
			}
			if err := os.WriteFile(files[r.IntN(len(files))], body, 0o644); err != nil {
				b.Fatal(err)
			}
		}
	}
	benchReplicate(b, a, to, a.volumePath("v1", dataDir, "busy"), modify)
}

func BenchmarkUnchangedFiles(b *testing.B) {
	a := volumeWith(b, "v1", 1, nil)
	createFiles(b, a.volumePath("v1", dataDir))
	to := Open(b.TempDir())
	for range 2 { // by the second transfer, all stamps have settled
		if _, err := to.copyOne(b.Context(), a, single{ID: "v1", Generation: 1}); err != nil {
			b.Fatal(err)
		}
		time.Sleep(2 * clockTick)
	}
	before := cpuTime()
	benchReplicate(b, a, to, "", func() { b.Fatal("unexpected freeze") })
	spent := (cpuTime() - before) / time.Duration(b.N)
	b.ReportMetric(spent.Seconds()*1000, "cpu-ms/op")
	b.ReportMetric(spent.Seconds()/300*100, "%-of-a-core")
}

// BenchmarkFrozenDatabase changes 1% of the pages of a 2 GB file.
func BenchmarkFrozenDatabase(b *testing.B) {
	a := volumeWith(b, "v1", 1, nil)
	f, err := os.Create(a.volumePath("v1", dataDir, "db"))
	if err != nil {
		b.Fatal(err)
	}
	defer f.Close()
	r := rand.New(rand.NewPCG(3, 3))
	page := make([]byte, 1<<20)
	for range 2048 {
		for i := 0; i < len(page); i += 8 {
			page[i] = byte(r.Uint32())
		}
		if _, err := f.Write(page); err != nil {
			b.Fatal(err)
		}
	}
	to := Open(b.TempDir())
	if _, err := to.copyOne(b.Context(), a, single{ID: "v1", Generation: 1}); err != nil {
		b.Fatal(err)
	}
	modify := func() {
		for range 2048 * 128 / 100 {
			for i := 0; i < 8192; i += 8 {
				page[i] = byte(r.Uint32())
			}
			if _, err := f.WriteAt(page[:8192], r.Int64N(2048*128)*8192); err != nil {
				b.Fatal(err)
			}
		}
	}
	benchReplicate(b, a, to, a.volumePath("v1", dataDir, "busy"), modify)
}

// BenchmarkLastCopy measures the downtime of a move: the final transfer after its Pods have
// stopped, with few changes since the previous one.
func BenchmarkLastCopy(b *testing.B) {
	a := volumeWith(b, "v1", 1, nil)
	files := createFiles(b, a.volumePath("v1", dataDir))
	to := Open(memoryDir(b))
	r := rand.New(rand.NewPCG(4, 4))
	for range 2 { // by the second transfer, all stamps have settled
		if _, err := to.copyOne(b.Context(), a, single{ID: "v1", Generation: 1}); err != nil {
			b.Fatal(err)
		}
		time.Sleep(2 * clockTick)
	}
	var spent time.Duration
	for b.Loop() {
		if err := os.WriteFile(files[r.IntN(len(files))], []byte(time.Now().String()), 0o644); err != nil {
			b.Fatal(err)
		}
		before := cpuTime()
		if _, err := to.copyOne(b.Context(), a, single{ID: "v1", Generation: 1}); err != nil {
			b.Fatal(err)
		}
		spent += cpuTime() - before
	}
	b.ReportMetric(spent.Seconds()*1000/float64(b.N), "cpu-ms/op")
}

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

// many makes 10,000 files of 100 KiB and less in 100 folders.
func many(b *testing.B, dir string) []string {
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

func processor() time.Duration {
	var u unix.Rusage
	_ = unix.Getrusage(unix.RUSAGE_SELF, &u)
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// copied makes copies of a volume that is busy, if there is a file that is written all the
// time. change comes just before each freeze. It reports how long that took.
func copied(b *testing.B, a, to *Store, busy string, change func()) {
	b.Helper()
	var frozen []time.Duration
	var spent time.Duration // by the processor, in all of them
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
			began, used := time.Now(), processor()
			defer func() {
				frozen = append(frozen, time.Since(began))
				spent += processor() - used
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

// BenchmarkFrozenFiles changes 20 MB in 10,000 files after the passes before the freeze, more
// than there is to be in practice.
func BenchmarkFrozenFiles(b *testing.B) {
	a := volumeWith(b, "v1", 1, nil)
	files := many(b, a.volume("v1", dataDir))
	to := Open(b.TempDir())
	if _, err := to.copyOne(b.Context(), a, single{ID: "v1", Generation: 1}); err != nil {
		b.Fatal(err)
	}
	r := rand.New(rand.NewPCG(2, 2))
	body := make([]byte, 100<<10)
	stir := func() {
		for range 200 {
			for i := range body {
				body[i] = byte(r.Uint32())
			}
			if err := os.WriteFile(files[r.IntN(len(files))], body, 0o644); err != nil {
				b.Fatal(err)
			}
		}
	}
	copied(b, a, to, a.volume("v1", dataDir, "busy"), stir)
}

func BenchmarkUnchangedFiles(b *testing.B) {
	a := volumeWith(b, "v1", 1, nil)
	many(b, a.volume("v1", dataDir))
	to := Open(b.TempDir())
	for range 2 { // the second one finds all files at rest
		if _, err := to.copyOne(b.Context(), a, single{ID: "v1", Generation: 1}); err != nil {
			b.Fatal(err)
		}
		time.Sleep(2 * clockTick)
	}
	before := processor()
	copied(b, a, to, "", func() { b.Fatal("it was frozen") })
	spent := (processor() - before) / time.Duration(b.N)
	b.ReportMetric(spent.Seconds()*1000, "cpu-ms/op")
	b.ReportMetric(spent.Seconds()/300*100, "%-of-a-core")
}

// BenchmarkFrozenDatabase changes 1 % of the pages of a file of 2 GB.
func BenchmarkFrozenDatabase(b *testing.B) {
	a := volumeWith(b, "v1", 1, nil)
	f, err := os.Create(a.volume("v1", dataDir, "db"))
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
	stir := func() {
		for range 2048 * 128 / 100 {
			for i := 0; i < 8192; i += 8 {
				page[i] = byte(r.Uint32())
			}
			if _, err := f.WriteAt(page[:8192], r.Int64N(2048*128)*8192); err != nil {
				b.Fatal(err)
			}
		}
	}
	copied(b, a, to, a.volume("v1", dataDir, "busy"), stir)
}

// BenchmarkLastCopy is what a move waits for after its Pods have stopped: little has changed since
// the copy before.
func BenchmarkLastCopy(b *testing.B) {
	a := volumeWith(b, "v1", 1, nil)
	files := many(b, a.volume("v1", dataDir))
	to := Open(memoryDir(b))
	r := rand.New(rand.NewPCG(4, 4))
	for range 2 { // the second one finds all files at rest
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
		before := processor()
		if _, err := to.copyOne(b.Context(), a, single{ID: "v1", Generation: 1}); err != nil {
			b.Fatal(err)
		}
		spent += processor() - before
	}
	b.ReportMetric(spent.Seconds()*1000/float64(b.N), "cpu-ms/op")
}

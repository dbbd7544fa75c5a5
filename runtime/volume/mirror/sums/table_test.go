package sums_test

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skein-dev/skein/runtime/volume/mirror"
	"github.com/skein-dev/skein/runtime/volume/mirror/mirrortest"
	"github.com/skein-dev/skein/runtime/volume/mirror/sums"
)

// lock lets virtual time advance while it is awaited.
type lock chan struct{}

func (l lock) Lock()   { l <- struct{}{} }
func (l lock) Unlock() { <-l }

// A volume is an image with its Table, on a disk that can lose power.
type volume struct {
	t            *testing.T
	disk         *mirrortest.Disk
	image, seals mirror.File
	writing      lock
	table        *sums.Table
}

func (v *volume) must(errs ...error) {
	v.t.Helper()
	if err := errors.Join(errs...); err != nil {
		v.t.Fatal(err)
	}
}

func newVolume(t *testing.T, seed uint64) *volume {
	v := &volume{t: t, disk: mirrortest.NewDisk(seed), writing: make(lock, 1)}
	v.disk.SetLatency(100 * time.Millisecond)
	v.open()
	v.must(v.image.Release(0, 1<<40), v.image.Sync())
	return v
}

func (v *volume) open() {
	mount := v.disk.Mount()
	image, imageErr := mount.Open(mirror.ImageFile)
	seals, sealsErr := mount.Open("dirty")
	v.must(imageErr, sealsErr)

	table, err := sums.Load(sums.Config{
		OpenPages: func() (sums.File, error) { return mount.Open(mirror.SumsFile) },
		Seals:     seals,
		Writing:   v.writing,
		SyncImage: image.Sync,
		Failed:    func(error) {}, // only after a power cut
	}, true)
	v.must(err)

	v.image = image
	v.seals = seals
	v.table = table
}

func (v *volume) cutPower() {
	v.disk.PowerOff()
	v.table.Close(false)
	v.open()
}

// write writes n bytes of a value, and zeroes the range if that is 0.
func (v *volume) write(off, n int64, value byte) {
	v.writing.Lock()
	defer v.writing.Unlock()

	first, last := int(off/sums.RegionSize), int((off+n-1)/sums.RegionSize)
	v.must(v.table.Unseal(first, last), v.seals.Sync())

	if value == 0 {
		v.must(v.image.Punch(off, n))
		v.table.RecordZeros(off, off+n)
		return
	}
	data := bytes.Repeat([]byte{value}, int(n))
	_, err := v.image.WriteAt(data, off)
	v.must(err)
	v.table.Record(off, data)
}

// check fails the test if a block has a wrong sum, and reports whether it has one.
func (v *volume) check(off int64) (known bool) {
	v.t.Helper()
	_, content := v.disk.Sector(mirror.ImageFile, off)
	stored := v.table.Range(off, 1)[0]
	if stored != sums.Unknown && stored != sums.Of(content) {
		v.t.Fatalf("the sum at offset %d is wrong", off)
	}
	return stored != sums.Unknown
}

// The regions share a sector of seals or have their own.
var testRegions = []int64{0, 1, 4063, 4064, 9000}

func TestSumsAreRightOrUnknown(t *testing.T) {
	t.Parallel()
	for seed := range uint64(20) {
		synctest.Test(t, func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 0))
			v := newVolume(t, seed)
			defer func() { v.table.Close(false) }()

			written := map[int64]time.Time{} // the blocks that must have a sum
			for range 200 {
				base := testRegions[random.IntN(len(testRegions))] * sums.RegionSize
				off := base + random.Int64N(4)*sums.BlockSize

				switch random.IntN(12) {
				case 0:
					v.cutPower()
					for block := range written {
						if time.Since(written[block/sums.RegionSize*sums.RegionSize]) < time.Minute {
							clear(written)
						}
					}
				case 1:
					v.write(base, sums.RegionSize, 0)
					clear(written)
				case 2:
					v.write(off, sums.BlockSize, 0)
					clear(written)
				case 3, 4, 5:
					time.Sleep(time.Duration(random.IntN(300)) * 200 * time.Millisecond)
				default:
					v.write(base, off-base+sums.BlockSize, byte(1+random.IntN(200)))
					written[base] = time.Now()
					written[off] = time.Now()
				}

				for _, region := range testRegions {
					for block := range int64(4) {
						off := region*sums.RegionSize + block*sums.BlockSize
						_, required := written[off]
						if !v.check(off) && required {
							t.Fatalf("seed %d: offset %d has no sum", seed, off)
						}
					}
				}
			}
		})
	}
}

func TestAdoptionDoesNotPostponeSeal(t *testing.T) {
	t.Parallel()
	const duringFlush = 45*time.Second + 50*time.Millisecond
	for _, delay := range []time.Duration{20 * time.Second, duringFlush} {
		synctest.Test(t, func(t *testing.T) {
			v := newVolume(t, 0)
			v.write(0, sums.BlockSize, 1)
			time.Sleep(delay)
			v.table.Adopt(0, &sums.Page{1: sums.Zeros})
			time.Sleep(52*time.Second - delay)

			v.cutPower()
			defer v.table.Close(false)
			if !v.check(0) || !v.check(sums.BlockSize) {
				t.Errorf("after an adoption at %v, the sums are not durable at 52 s", delay)
			}
		})
	}
}

// The sums of scattered writes fill the memory long before their regions are quiet.
func TestManySumsAreStoredEarlyOrShed(t *testing.T) {
	t.Parallel()
	for _, full := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			v := newVolume(t, 0)
			defer v.table.Close(false)
			v.disk.SetLatency(0)
			v.disk.SetFull(full)

			for i := range int64(16 << 10) {
				v.table.Set(i*(64<<10), sums.Zeros)
			}
			time.Sleep(time.Second)

			stored := v.disk.Allocated(mirror.SumsFile) > 0
			if known := v.check(0); stored == full || known == full {
				t.Errorf("on a full disk (%v), the sums are stored (%v) and known (%v)", full, stored, known)
			}
		})
	}
}

func FuzzDamagedFilesMeanUnknown(f *testing.F) {
	f.Add([]byte{1}, uint16(0), false)
	f.Add([]byte{0x55, 0x55}, uint16(4), false)
	f.Add([]byte{0xff}, uint16(0), true)
	f.Fuzz(func(t *testing.T, damage []byte, at uint16, inSeals bool) {
		synctest.Test(t, func(t *testing.T) {
			v := newVolume(t, 0)
			v.write(0, 2*sums.RegionSize/128, 1)
			v.write(sums.RegionSize, sums.BlockSize, 1)
			time.Sleep(time.Minute)
			v.write(sums.RegionSize, sums.BlockSize, 2) // its stored page is now outdated
			v.must(v.image.Sync())

			if inSeals {
				v.disk.Corrupt("dirty", damage, 1<<20+int64(at%512))
			} else {
				v.disk.Corrupt(mirror.SumsFile, damage, int64(at%8192))
			}
			v.cutPower()
			defer v.table.Close(false)

			v.check(sums.RegionSize)
			for block := range int64(32) {
				v.check(block * sums.BlockSize)
			}
		})
	})
}

func TestReportIsBounded(t *testing.T) {
	t.Parallel()
	var blocks []sums.Block
	for i := range int64(sums.MaxDamaged + 1) {
		blocks = append(blocks, sums.Block{Offset: i * sums.BlockSize, Want: sums.Zeros, Found: sums.Unreadable})
	}

	report := new(sums.Report).With(blocks).WithRepairs(blocks, len(blocks), time.Now())
	if len(report.Damaged) != sums.MaxDamaged || !slices.Equal(report.Repaired, blocks[len(blocks)-sums.MaxReplaced:]) {
		t.Errorf("the report lists %d damaged and %d repaired blocks", len(report.Damaged), len(report.Repaired))
	}
	if got := report.In(sums.BlockSize+1, 2*sums.BlockSize+1); !slices.Equal(got, blocks[1:3]) {
		t.Errorf("In returned %v, want the second and the third block", got)
	}
}

func FuzzDamagedReportIsEmpty(f *testing.F) {
	report := new(sums.Report).With([]sums.Block{{Offset: 8192, Want: sums.Zeros, Found: sums.Unreadable}})
	intact, err := report.Encode()
	if err != nil || !slices.Equal(sums.DecodeReport(intact).Damaged, report.Damaged) {
		f.Fatalf("the report does not survive its encoding (%v)", err)
	}

	f.Add(bytes.Replace(intact, []byte("8192"), []byte("4096"), 1))
	f.Add(intact[:20])
	f.Fuzz(func(t *testing.T, data []byte) {
		if got := sums.DecodeReport(data).Damaged; len(got) > 0 && !slices.Equal(got, report.Damaged) {
			t.Errorf("a damaged report lists %v", got)
		}
	})
}

func BenchmarkRecord(b *testing.B) {
	for name, size := range map[string]int64{"4KiB": 4 << 10, "256KiB": 256 << 10} {
		b.Run(name, func(b *testing.B) {
			seals, err := mirrortest.NewDisk(0).Mount().Open("dirty")
			if err != nil {
				b.Fatal(err)
			}
			table, err := sums.Load(sums.Config{Seals: seals}, true)
			if err != nil {
				b.Fatal(err)
			}
			table.Close(false) // only the write path is measured

			data := make([]byte, size)
			b.SetBytes(size)
			for off := int64(0); b.Loop(); off += size {
				table.Record(off%(256<<20), data)
			}
		})
	}
}

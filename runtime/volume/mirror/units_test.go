package mirror

import (
	"bytes"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/skein-dev/skein/internal/dev/testtier"
)

func TestUnitSetMatchesModel(t *testing.T) {
	t.Parallel()
	testtier.Check(t, func(t *rapid.T) {
		const size = 5 * regionSize
		set := unitSet{}
		var model [size / unitSize]bool

		for range 30 {
			start := rapid.Int64Range(0, size-1).Draw(t, "start")
			end := rapid.Int64Range(start+1, size).Draw(t, "end")
			touched := model[start/unitSize : (end-1)/unitSize+1]

			i := slices.Index(touched, false)
			off, found := set.firstMissing(start, end)
			if found != (i >= 0) || found && off/unitSize != start/unitSize+int64(i) {
				t.Fatalf("firstMissing = %d, %v; want unit %d of the range", off, found, i)
			}

			add := rapid.Bool().Draw(t, "add")
			if add {
				set.add(start, end)
			} else {
				set.remove(start, end)
			}
			for i := range touched {
				touched[i] = add
			}
		}
	})
}

func TestBitmapOperationsMatchModel(t *testing.T) {
	t.Parallel()
	testtier.Check(t, func(t *rapid.T) {
		b := bitmap(rapid.SliceOfN(rapid.SampledFrom([]byte{0, 0, 0, 0xff, 0x81}), 1, 300).Draw(t, "bitmap"))
		size := regionStart(b.capacity())

		if got, ok := unpackBitmap(b.pack(), size); !ok || !bytes.Equal(got, b) {
			t.Fatalf("unpacked %v, %v", got, ok)
		}

		first := rapid.IntRange(0, b.capacity()).Draw(t, "first")
		end := rapid.IntRange(0, b.capacity()+9).Draw(t, "end")
		var want []int
		for region := range b.capacity() {
			if b.has(region) && (region < first || region >= end) {
				want = append(want, region)
			}
		}

		rest := b.clone()
		rest.unsetRange(first, end)
		if got := slices.Collect(rest.all()); !slices.Equal(got, want) {
			t.Fatalf("the bits %v remain, want %v", got, want)
		}
		if !rest.isSubsetOf(b) || b.isSubsetOf(rest) != bytes.Equal(b, rest) || b.isSubsetOf(nil) != (b.count() == 0) {
			t.Fatalf("isSubsetOf is wrong for %v", rest)
		}
	})
}

func TestUnpackRefusesBadBitmaps(t *testing.T) {
	t.Parallel()
	for name, packed := range map[string][]byte{
		"empty":         nil,
		"too short":     {1, 7},
		"too long":      {1, 7, 2, 0},
		"without value": {2},
		"open length":   {0x80},
		"overflow":      bytes.Repeat([]byte{0xff}, 12),
	} {
		if got, ok := unpackBitmap(packed, 16*regionSize); ok {
			t.Errorf("%s: unpacked %v", name, got)
		}
	}
}

// A full XFS cannot punch holes, and neither can some other file systems.
func TestOverwritingDataLeavesHoles(t *testing.T) {
	t.Parallel()
	dir := Dir(t.TempDir())
	file, err := dir.Open(ImageFile)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()

	const size = 8 << 20
	if err := file.Release(0, size); err != nil {
		t.Fatal(err)
	}
	want := make([]byte, size)
	for _, off := range []int64{0, 3 << 20, size - 40960} {
		data := want[off : off+40960]
		copy(data, bytes.Repeat([]byte{7}, len(data)))
		if _, err := file.WriteAt(data, off); err != nil {
			t.Fatal(err)
		}
	}

	if err := file.(*osFile).overwriteData(100, size-100); err != nil {
		t.Fatal(err)
	}
	clear(want[100 : size-100])

	if got, err := dir.ReadFile(ImageFile); err != nil || !bytes.Equal(got, want) {
		t.Errorf("the image has other data (%v)", err)
	}
	if got, err := dir.Allocated(); err != nil || got > size/8 {
		t.Errorf("the image occupies %d bytes (%v)", got, err)
	}
}

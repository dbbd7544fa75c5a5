package blockdev

import (
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
)

// firstBlock returns the offset of the first block of a file, such as "/data" or "<8>".
func firstBlock(t *testing.T, image, file string) int64 {
	t.Helper()
	output, err := runDebugfs(t.Context(), image, "bmap "+file+" 0")
	if err != nil {
		t.Fatal(err)
	}
	block, err := strconv.ParseInt(strings.TrimSpace(output), 10, 64)
	if err != nil {
		t.Fatal(err)
	}
	return block * blockSize
}

func TestOwnersOf(t *testing.T) {
	t.Parallel()
	image, at := imageWithFiles(t, "data/a b\tc", "data/b", "data/c", "data/first\nsecond")
	file := func(path string) OwnerFile {
		return OwnerFile{Path: path, UID: uint32(os.Getuid()), GID: uint32(os.Getgid()), Changed: time.Now().Unix()}
	}

	sameHour := cmp.Comparer(func(a, b int64) bool { return max(a-b, b-a) < 3600 })

	const free = 15 << 20
	var manyFree []int64
	for i := range int64(2000) {
		manyFree = append(manyFree, free-i*blockSize)
	}

	for name, tt := range map[string]struct {
		offsets []int64
		want    Owners
	}{
		"nothing":          {nil, Owners{}},
		"files":            {[]int64{at["data/b"], at["data/a b\tc"]}, Owners{Files: []OwnerFile{file("/data/a b\tc"), file("/data/b")}}},
		"too many files":   {[]int64{at["data/b"], at["data/c"], at["data/a b\tc"]}, Owners{Files: []OwnerFile{file("/data/b"), file("/data/c")}, Partial: true}},
		"newline":          {[]int64{at["data/first\nsecond"]}, Owners{Partial: true}},
		"superblock":       {[]int64{0}, Owners{Metadata: true}},
		"descriptors":      {[]int64{blockSize}, Owners{Metadata: true}},
		"directory":        {[]int64{firstBlock(t, image, "/data")}, Owners{Metadata: true}},
		"journal":          {[]int64{firstBlock(t, image, "<8>")}, Owners{Journal: true}},
		"many free blocks": {manyFree, Owners{Unused: true}},
		"mixed":            {[]int64{0, at["data/b"], free}, Owners{Files: []OwnerFile{file("/data/b")}, Metadata: true, Unused: true}},
	} {
		got, err := OwnersOf(t.Context(), image, tt.offsets, 2)
		if diff := cmp.Diff(tt.want, got, cmpopts.EquateEmpty(), sameHour); err != nil || diff != "" {
			t.Errorf("%s: error %v, (-want +got):\n%s", name, err, diff)
		}
	}
}

func TestOwnersOfFailsWithoutFileSystem(t *testing.T) {
	t.Parallel()
	image, at := imageWithFiles(t, "top")
	if err := os.WriteFile(image, make([]byte, 16<<20), 0o600); err != nil {
		t.Fatal(err)
	}

	if got, err := OwnersOf(t.Context(), image, []int64{at["top"]}, 1); err == nil {
		t.Errorf("got %+v and no error", got)
	}
}

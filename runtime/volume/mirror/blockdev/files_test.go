package blockdev

import (
	"bytes"
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// imageWithFiles returns an ext4 image, and the offset of the only block of each file.
func imageWithFiles(t *testing.T, names ...string) (image string, offsets map[string]int64) {
	t.Helper()
	mke2fs, err := findTool("mke2fs")
	if err != nil {
		t.Skip(err)
	}

	root := t.TempDir()
	content := func(name string) []byte { return []byte("content of " + name + ".") }
	for _, name := range names {
		path := filepath.Join(root, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, content(name), 0o600)); err != nil {
			t.Fatal(err)
		}
	}

	image = filepath.Join(t.TempDir(), "image")
	format := exec.CommandContext(t.Context(), mke2fs, "-q", "-t", "ext4", "-b", "4096", "-O", features, "-d", root, image, "16M")
	if out, err := format.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	data, err := os.ReadFile(image)
	if err != nil {
		t.Fatal(err)
	}

	offsets = map[string]int64{}
	for _, name := range names {
		offsets[name] = int64(bytes.Index(data, content(name)))
	}
	return image, offsets
}

func TestFilesAt(t *testing.T) {
	t.Parallel()
	image, at := imageWithFiles(t, "top", "data/a b\tc", "data/other", "data/first\nsecond")

	for name, tt := range map[string]struct {
		offsets []int64
		want    []string
	}{
		"files":          {[]int64{at["top"], at["data/a b\tc"], at["top"]}, []string{"/data/a b\tc", "/top"}},
		"newline":        {[]int64{at["data/first\nsecond"]}, []string{"/data/first"}},
		"superblock":     {[]int64{0}, nil},
		"free block":     {[]int64{15 << 20}, nil},
		"beyond the end": {[]int64{1 << 40}, nil},
	} {
		got, err := FilesAt(t.Context(), image, tt.offsets, blockSize)
		if err != nil || !slices.Equal(got, tt.want) {
			t.Errorf("%s: got %q, %v; want %q", name, got, err, tt.want)
		}
	}

	if got, err := FilesAt(t.Context(), image, []int64{at["top"] - blockSize}, 2*blockSize); !slices.Contains(got, "/top") {
		t.Errorf("got %q, %v for a range that ends with /top", got, err)
	}
}

func TestFilesAtFails(t *testing.T) {
	t.Parallel()
	image, at := imageWithFiles(t, "top")

	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := FilesAt(ctx, image, []int64{at["top"]}, blockSize); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v after a cancellation", err)
	}

	if err := os.WriteFile(image, []byte(strings.Repeat("x", 1<<20)), 0o600); err != nil {
		t.Fatal(err)
	}
	if got, err := FilesAt(t.Context(), image, []int64{0}, blockSize); err == nil {
		t.Errorf("got %q and no error without a file system", got)
	}
}

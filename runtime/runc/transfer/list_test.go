package transfer

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"golang.org/x/sys/unix"
)

func TestListBeneath(t *testing.T) {
	base := t.TempDir()
	dir := filepath.Join(base, "root")
	err := errors.Join(
		os.MkdirAll(filepath.Join(dir, "sub"), 0o755), os.Symlink("..", filepath.Join(dir, "up")), os.Symlink(base, filepath.Join(dir, "absolute")),
		os.WriteFile(filepath.Join(dir, "file"), []byte("abc"), 0o600), unix.Mkfifo(filepath.Join(dir, "pipe"), 0o600),
	)
	if err != nil {
		t.Fatal(err)
	}
	root, err := os.Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer root.Close()

	all := []string{"absolute", "file", "pipe", "sub", "up"}
	for limit := 2; limit <= len(all); limit++ {
		entries, truncated, err := ListBeneath(root, "sub/../..", limit)
		var names []string
		for _, e := range entries {
			names = append(names, e.Name)
		}
		if err != nil || !slices.Equal(names, all[:limit]) || truncated != (limit < len(all)) {
			t.Fatalf("with the limit %d, got %q, %t and the error %v", limit, names, truncated, err)
		}
		if entries[0].Mode&unix.S_IFMT != unix.S_IFLNK || entries[1].Size != 3 {
			t.Errorf("got %+v, want a link and a file of 3 bytes", entries[:2])
		}
	}

	for _, name := range []string{"up", "absolute", "file", "pipe", "missing"} {
		if _, _, err := ListBeneath(root, name, 10); !errors.As(err, new(*SourceError)) {
			t.Errorf("%s: got the error %v, want a SourceError", name, err)
		}
	}
}

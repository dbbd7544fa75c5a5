package beneath

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"unicode/utf8"

	"golang.org/x/sys/unix"
)

func TestOpenat2SurvivesRenamesElsewhere(t *testing.T) {
	root, err := os.Open(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer root.Close()

	from := t.TempDir()
	to := filepath.Join(t.TempDir(), "renamed")
	ctx, stop := context.WithCancel(t.Context())
	var renamer sync.WaitGroup
	defer renamer.Wait()
	defer stop()
	renamer.Go(func() {
		for ctx.Err() == nil {
			if err := os.Rename(from, to); err != nil {
				t.Error(err)
				return
			}
			from, to = to, from
		}
	})

	how := &unix.OpenHow{Flags: unix.O_PATH | unix.O_CLOEXEC, Resolve: unix.RESOLVE_IN_ROOT}
	for range 50_000 {
		fd, err := Openat2(int(root.Fd()), strings.Repeat("../", 8), how)
		if err != nil {
			t.Fatal(err)
		}
		unix.Close(fd)
	}
}

func TestQuotePath(t *testing.T) {
	t.Parallel()
	for path, want := range map[string]string{"a/é b": "a/é b", "caf\xe9": `"caf\xe9"`, "a\nb": `"a\nb"`} {
		if got := QuotePath(path); got != want {
			t.Errorf("QuotePath(%q) = %s, want %s", path, got, want)
		}
	}
	if got := QuotePath("x" + strings.Repeat("é", 3000) + "/file"); len(got) > 200 || !utf8.ValidString(got) || !strings.Contains(got, "/file") {
		t.Errorf("QuotePath of a long path = %s, want at most 200 bytes of valid UTF-8 that include the file name", got)
	}
}

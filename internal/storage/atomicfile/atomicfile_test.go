package atomicfile

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/skein-dev/skein/consensus/consensustest/power"
)

// workDirEnv, if set, makes the test binary write versions of a file in that directory instead of
// running tests.
const workDirEnv = "SKEIN_ATOMICFILE_DIR"

func TestMain(m *testing.M) {
	if dir := os.Getenv(workDirEnv); dir != "" {
		acks := os.NewFile(3, "promises")
		for i := 1; i <= 3; i++ {
			if err := Write(filepath.Join(dir, "file"), version(i)); err != nil {
				panic(err)
			}
			fmt.Fprintln(acks, "written", i)
		}
		os.Exit(0)
	}
	os.Exit(m.Run())
}

func version(i int) []byte { return []byte(strings.Repeat(fmt.Sprint(i), 5000)) }

// writerProcess describes a run of the test binary in writer mode.
func writerProcess(t *testing.T, skip func(string) bool) power.Workload {
	t.Helper()
	dir := t.TempDir()
	program, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	return power.Workload{Args: []string{program}, Env: append(os.Environ(), workDirEnv+"="+dir), Root: dir, Skip: skip}
}

// checkAfterCut verifies that the file holds the last acknowledged version, or the next one, after
// a power failure.
func checkAfterCut(dir, acks string) error {
	acked := strings.Count(acks, "written")
	got, err := os.ReadFile(filepath.Join(dir, "file"))
	if errors.Is(err, os.ErrNotExist) && acked == 0 {
		return nil
	}
	for i := max(acked, 1); i <= acked+1; i++ {
		if string(got) == string(version(i)) {
			return nil
		}
	}
	return fmt.Errorf("version %d was acknowledged, but the file has %d bytes (%w)", acked, len(got), err)
}

func TestWriteSurvivesPowerFailure(t *testing.T) {
	cuts, violations, err := power.Survives(writerProcess(t, nil), 1, checkAfterCut)
	if err != nil {
		t.Fatal(err)
	}
	for _, err := range violations {
		t.Error(err)
	}
	if len(cuts) < 5 {
		t.Errorf("got %d power cuts, want at least 5", len(cuts))
	}
	for _, skipped := range []string{".", ".file.new"} {
		result, err := power.Run(writerProcess(t, func(path string) bool { return path == skipped }))
		if err != nil {
			t.Fatal(err)
		}
		if len(result.Verify(1, checkAfterCut)) == 0 {
			t.Errorf("skipping the sync of %s was not detected", skipped)
		}
	}
}

func TestFailedWriteKeepsOldContent(t *testing.T) {
	path := filepath.Join(t.TempDir(), "file")
	if err := WriteUnsynced(path, []byte("old")); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(TempPath(path), []byte("half"), 0o644); err != nil {
		t.Fatal(err)
	}
	full := errors.New("full")
	err := Replace(path, Unsynced, func(w io.Writer) error {
		_, _ = io.WriteString(w, "ne")
		return full
	})
	if got, _ := os.ReadFile(path); !errors.Is(err, full) || string(got) != "old" {
		t.Errorf("got error %v and content %q, want the fill error and the old content", err, got)
	}
	if entries, _ := os.ReadDir(filepath.Dir(path)); len(entries) != 1 {
		t.Errorf("got %d files, want 1", len(entries))
	}
	if err := Write(path, []byte("new")); err != nil {
		t.Fatal(err)
	}
	if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("got mode %v, error %v, want mode 0600", info.Mode(), err)
	}
}

func TestReplaceSharedConcurrent(t *testing.T) {
	path := filepath.Join(t.TempDir(), "file")
	var wg sync.WaitGroup
	for i := range 8 {
		wg.Go(func() {
			err := ReplaceShared(path, func(f *os.File) error {
				for _, b := range version(i) {
					if _, err := f.Write([]byte{b}); err != nil {
						return err
					}
				}
				return nil
			})
			if err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	got, err := os.ReadFile(path)
	if err != nil || len(got) != 5000 || strings.Trim(string(got), string(got[:1])) != "" {
		t.Errorf("got %d bytes (%v), want the content of a single writer", len(got), err)
	}
	full := errors.New("full")
	if err := ReplaceShared(path, func(*os.File) error { return full }); !errors.Is(err, full) {
		t.Errorf("got %v, want the fill error", err)
	}
	if again, _ := os.ReadFile(path); string(again) != string(got) {
		t.Error("a failed write changed the file")
	}
	if entries, _ := os.ReadDir(filepath.Dir(path)); len(entries) != 1 {
		t.Errorf("got %d files, want 1", len(entries))
	}
}

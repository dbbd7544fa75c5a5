package consensus

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

func TestOpenStoresAreLocked(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "raft")
	tryLock := func() error {
		file, err := os.Open(dir)
		if err != nil {
			t.Fatal(err)
		}
		defer file.Close()
		return unix.Flock(int(file.Fd()), unix.LOCK_EX|unix.LOCK_NB)
	}

	for _, state := range []string{"new", "existing"} {
		stores, err := OpenStores(dir, nil)
		if err != nil {
			t.Fatal(err)
		}
		if err := tryLock(); !errors.Is(err, unix.EWOULDBLOCK) {
			t.Errorf("locking the directory of %s stores: got %v, want %v", state, err, unix.EWOULDBLOCK)
		}
		if err := stores.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

package dirlock

import (
	"errors"
	"os"
	"syscall"
)

// TryLock locks an existing directory, or returns ErrHeld.
func TryLock(dir string) (unlock func(), _ error) {
	f, err := os.Open(dir)
	if err != nil {
		return nil, err
	}

	err = syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
	if err == nil {
		// A child that is being started shares the descriptor, so closing it would not suffice.
		return func() {
			_ = syscall.Flock(int(f.Fd()), syscall.LOCK_UN) // fails only if it was called before
			f.Close()
		}, nil
	}

	f.Close()
	if errors.Is(err, syscall.EWOULDBLOCK) {
		return nil, ErrHeld
	}
	return nil, &os.PathError{Op: "lock", Path: dir, Err: err}
}

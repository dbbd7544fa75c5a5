package volume

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// stagingDir, in RunDir, holds the mount points of network mounts that are in progress.
	stagingDir = ".mounting"
	// mountTimeout is how long a network mount may take. The kernel may wait forever.
	mountTimeout = time.Minute
)

// errMountTimeout reports a mount that was abandoned after mountTimeout.
var errMountTimeout = fmt.Errorf("timed out after %s", mountTimeout)

// slowMounts runs mounts that can hang. A mount(2) call cannot be interrupted, so each mount is
// made in a staging directory and is moved into place only if the caller is still waiting. A mount
// that completes late therefore never appears in a Pod's directory. If it did, removing the Pod
// would delete the server's files.
type slowMounts struct {
	dir string

	mu      sync.Mutex
	running map[string]chan struct{} // closed when the call returns, by key
}

// mount calls do with a staging directory and moves the resulting mount to target. It returns when
// ctx is done or after mountTimeout, even if do does not. Calls with the same key run one at a
// time, so that retries against a hung server do not accumulate threads.
func (m *slowMounts) mount(ctx context.Context, key, target string, do func(ctx context.Context, dir string) error) error {
	ctx, cancel := context.WithTimeoutCause(ctx, mountTimeout, errMountTimeout)
	defer cancel()
	release, err := m.acquire(ctx, key)
	if err != nil {
		return err
	}
	staged, err := os.MkdirTemp(m.dir, "")
	if err != nil {
		release()
		return err
	}
	// Unbuffered: either the caller receives the result or the goroutine cleans up, never both.
	result := make(chan error)
	cleanup := func() error {
		defer release()
		return errors.Join(unmount(staged), os.Remove(staged))
	}
	go func() {
		select {
		case result <- do(ctx, staged):
		case <-ctx.Done():
			_ = cleanup() // the next Open retries
		}
	}()
	select {
	case err = <-result:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	if err == nil {
		if err = unix.Mount(staged, target, "", unix.MS_MOVE, ""); err != nil {
			err = &fs.PathError{Op: "move mount to", Path: target, Err: err}
		}
	}
	return errors.Join(err, cleanup())
}

// acquire waits until no other call with the key is running.
func (m *slowMounts) acquire(ctx context.Context, key string) (release func(), err error) {
	for {
		m.mu.Lock()
		done, busy := m.running[key]
		if !busy {
			done = make(chan struct{})
			m.running[key] = done
		}
		m.mu.Unlock()
		if !busy {
			return func() {
				m.mu.Lock()
				defer m.mu.Unlock()
				delete(m.running, key)
				close(done)
			}, nil
		}
		select {
		case <-done:
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
}

// openSlowMounts removes the mounts that a killed agent left in dir.
func openSlowMounts(dir string) (*slowMounts, error) {
	if err := clearMounts(dir); err != nil {
		return nil, err
	}
	return &slowMounts{dir: dir, running: map[string]chan struct{}{}}, os.Mkdir(dir, 0o700)
}

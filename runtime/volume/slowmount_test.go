//go:build kernel

package volume

import (
	"context"
	"errors"
	"os"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"
)

func mountTmpfs(_ context.Context, dir string) error { return unix.Mount("test", dir, "tmpfs", 0, "") }

func TestHungMountIsAbandoned(t *testing.T) {
	s, _ := open(t)
	target := s.run("target")
	check(t, os.Mkdir(target, 0o700))
	synctest.Test(t, func(t *testing.T) {
		var calls atomic.Int32
		respond := make(chan struct{})
		hang := func(ctx context.Context, dir string) error {
			calls.Add(1)
			<-respond
			return mountTmpfs(ctx, dir)
		}
		deleted := errors.New("the Pod was deleted")
		ctx, cancel := context.WithCancelCause(t.Context())
		time.AfterFunc(time.Second, func() { cancel(deleted) })
		if err := s.network.mount(ctx, "hung", target, hang); !errors.Is(err, deleted) {
			t.Errorf("canceled mount = %v, want the cause of the cancellation", err)
		}
		if err := s.network.mount(t.Context(), "hung", target, hang); !errors.Is(err, errMountTimeout) || calls.Load() != 1 {
			t.Errorf("retry: %v after %d calls, want a timeout after 1", err, calls.Load())
		}
		if err := s.network.mount(t.Context(), "other", target, mountTmpfs); err != nil || !isMountPoint(target) {
			t.Errorf("mount of another server = %v, mounted = %v; want success", err, isMountPoint(target))
		}
		check(t, unmount(target))

		close(respond)
		synctest.Wait()
		if left := mountsBelow(t, s.cfg.RunDir); left != "" {
			t.Errorf("the late mount was leaked:\n%s", left)
		}
		check(t, s.network.mount(t.Context(), "hung", target, hang), unmount(target), os.Remove(target))
	})
}

func TestOpenRemovesStagedMounts(t *testing.T) {
	s, _ := open(t)
	check(t, mountTmpfs(t.Context(), must(os.MkdirTemp(s.network.dir, ""))(t)))
	must(Open(s.cfg))(t)
	if left := mountsBelow(t, s.cfg.RunDir); left != "" {
		t.Errorf("leaked mounts:\n%s", left)
	}
}

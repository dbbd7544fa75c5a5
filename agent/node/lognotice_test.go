package node

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/container/containertest"
)

func TestLogsWarnWhileTheDiskHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, func(container.Spec) containertest.Process { return containertest.Process{Runs: containertest.Forever} })
		var hangs atomic.Bool
		changed := make(chan struct{})
		defer w.runNode(w.newNode(func(c *Config) {
			c.DiskHangs = hangs.Load
			c.PressureChanged = func() <-chan struct{} {
				if hangs.Load() {
					return nil
				}
				return changed
			}
		}))()
		w.putObject(newPod("a"))
		advance(5 * time.Second)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		logs := func(follow bool) *atomic.Int32 {
			notices := new(atomic.Int32)
			go w.node.PodLogs(ctx, &skeinv1.PodLogsRequest{Uid: string(w.get("a").UID), Follow: follow, TailLines: -1}, func(m *skeinv1.LogsResponse) error {
				if m.GetNotice() != "" {
					notices.Add(1)
				}
				return nil
			})
			advance(time.Second)
			return notices
		}
		before, following := logs(false), logs(true)
		hangs.Store(true)
		close(changed)
		after := logs(false)
		if before.Load() != 0 || following.Load() != 1 || after.Load() != 1 {
			t.Errorf("%d notices before the hang, %d while following and %d after; want 0, 1 and 1", before.Load(), following.Load(), after.Load())
		}
	})
}

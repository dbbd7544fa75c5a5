package node

import (
	"context"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/container/containertest"
)

func TestAfterCopyHookRunsOnceAfterAnAgentCrash(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		var ran []string
		w := newWorld(t, func(container.Spec) containertest.Process {
			return containertest.Process{Runs: containertest.Forever, Exec: func(_ context.Context, spec container.ExecSpec) (int, error) {
				mu.Lock()
				defer mu.Unlock()
				ran = append(ran, spec.Args[len(spec.Args)-1])
				return 0, nil
			}}
		})
		start := func() (stop func()) { return w.runNode(w.newNode(func(c *Config) { c.Records = dir })) }
		stop := start()
		w.putObject(newPod("a", withClaim("v1", map[string]string{storage.AnnotationBeforeCopy: "lock", storage.AnnotationAfterCopy: "unlock"})))
		time.Sleep(time.Second)
		if _, err := w.node.VolumeHook(t.Context(), []string{"v1"}, storage.AnnotationBeforeCopy); err != nil {
			t.Error(err)
		}
		for range 2 {
			stop()
			stop = start()
			time.Sleep(5 * time.Second)
		}
		stop()
		if got := strings.Join(ran, " "); got != "lock unlock" {
			t.Errorf("hooks: got %q, want \"lock unlock\"", got)
		}
	})
}

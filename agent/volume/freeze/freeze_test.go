package freeze

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/runtime/volume/replication"
)

// An app is locked by its before-copy hook and unlocked by its after-copy hook.
type app struct {
	hookTime  time.Duration
	beforeErr error
	locked    bool
}

func (*app) FreezeVolumes(context.Context, []string, time.Duration, func(context.Context) error) error {
	return replication.ErrFreeze
}

func (a *app) VolumeHook(ctx context.Context, _ []string, annotation string) (bool, error) {
	before := annotation == storage.AnnotationBeforeCopy
	a.locked = a.locked || before
	select {
	case <-ctx.Done():
		return true, ctx.Err()
	case <-time.After(a.hookTime):
	}
	if before {
		return true, a.beforeErr
	}
	a.locked = false
	return true, nil
}

func TestAfterHookAlwaysRuns(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		app         app
		cancelAfter time.Duration
		wantErr     bool
		wantLocked  bool
	}{
		"success":                            {app: app{hookTime: 10 * time.Second}, cancelAfter: time.Hour},
		"before-copy fails":                  {app: app{beforeErr: errors.New("exit 1")}, cancelAfter: time.Hour, wantErr: true},
		"cancelled during before-copy":       {app: app{hookTime: 10 * time.Second}, cancelAfter: 5 * time.Second, wantErr: true},
		"cancelled during the read":          {app: app{hookTime: 10 * time.Second}, cancelAfter: 15 * time.Second, wantErr: true},
		"cancelled during after-copy":        {app: app{hookTime: 10 * time.Second}, cancelAfter: 25 * time.Second},
		"cancelled, and after-copy is stuck": {app: app{hookTime: time.Hour}, cancelAfter: time.Second, wantErr: true, wantLocked: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), tt.cancelAfter)
				defer cancel()
				hooks, err := Run(ctx, &tt.app, []string{"v1"}, func(freeze replication.Freezer) error {
					if freeze != nil {
						return freeze(ctx, nil) // too slow, so the second call reads without a freeze
					}
					time.Sleep(10 * time.Second)
					return ctx.Err()
				})
				if (err != nil) != tt.wantErr || tt.app.locked != tt.wantLocked || (hooks.AfterErr != nil) != tt.wantLocked {
					t.Errorf("got error %v, after-copy error %v, locked %t", err, hooks.AfterErr, tt.app.locked)
				}
			})
		})
	}
}

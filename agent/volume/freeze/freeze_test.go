package freeze

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skein-dev/skein/agent/internal/keylock"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/runtime/volume/replication"
)

// An app is locked by its before-copy hook and unlocked by its after-copy hook.
type app struct {
	hookTime  time.Duration
	beforeErr error
	locked    bool
}

func (*app) LockVolumes(context.Context, []string) (func(), error) { return func() {}, nil }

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
		"success":                           {app: app{hookTime: 10 * time.Second}, cancelAfter: time.Hour},
		"before-copy fails":                 {app: app{beforeErr: errors.New("exit 1")}, cancelAfter: time.Hour, wantErr: true},
		"canceled during before-copy":       {app: app{hookTime: 10 * time.Second}, cancelAfter: 5 * time.Second, wantErr: true},
		"canceled during the read":          {app: app{hookTime: 10 * time.Second}, cancelAfter: 15 * time.Second, wantErr: true},
		"canceled during after-copy":        {app: app{hookTime: 10 * time.Second}, cancelAfter: 25 * time.Second},
		"canceled, and after-copy is stuck": {app: app{hookTime: time.Hour}, cancelAfter: time.Second, wantErr: true, wantLocked: true},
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
					t.Errorf("Run() = %v, after-copy error %v, locked %t; want error %t, locked %t", err, hooks.AfterErr, tt.app.locked, tt.wantErr, tt.wantLocked)
				}
			})
		})
	}
}

// A recorder lists hooks and reads in order.
type recorder struct {
	app
	hooks bool
	locks keylock.Set
	mu    sync.Mutex
	steps []string
}

func (r *recorder) record(step string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.steps = append(r.steps, step)
}

func (r *recorder) LockVolumes(ctx context.Context, ids []string) (func(), error) {
	return r.locks.Lock(ctx, ids)
}

func (r *recorder) VolumeHook(_ context.Context, _ []string, annotation string) (bool, error) {
	if r.hooks {
		r.record(strings.TrimPrefix(annotation, "skein.dev/"))
	}
	return r.hooks, nil
}

func TestOverlappingRuns(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		hooks   bool
		second  []string
		timeout time.Duration // for the second call
		want    string
	}{
		"hooks take turns":       {true, []string{"wal"}, time.Hour, "before-copy start end after-copy before-copy start end after-copy"},
		"canceled while waiting": {true, []string{"wal"}, time.Second, "before-copy start end after-copy"},
		"other volumes":          {true, []string{"other"}, time.Hour, "before-copy start before-copy start end after-copy end after-copy"},
		"no hooks":               {false, []string{"wal"}, time.Hour, "start start end end"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := &recorder{hooks: tt.hooks}
				read := func(replication.Freezer) error {
					r.record("start")
					time.Sleep(time.Minute)
					r.record("end")
					return nil
				}
				var first sync.WaitGroup
				first.Go(func() {
					if _, err := Run(t.Context(), r, []string{"data", "wal"}, read); err != nil {
						t.Error(err)
					}
				})
				time.Sleep(time.Second)
				ctx, cancel := context.WithTimeout(t.Context(), tt.timeout)
				defer cancel()
				if _, err := Run(ctx, r, tt.second, read); !errors.Is(err, ctx.Err()) {
					t.Errorf("the second call returned %v, want %v", err, ctx.Err())
				}
				first.Wait()
				if got := strings.Join(r.steps, " "); got != tt.want {
					t.Errorf("got %q, want %q", got, tt.want)
				}
			})
		})
	}
}

// A meteredApp can be frozen for any time, and has hooks only if prepared is set.
type meteredApp struct {
	app
	prepared bool
	longest  time.Duration
}

func (m *meteredApp) FreezeVolumes(ctx context.Context, _ []string, _ time.Duration, work func(context.Context) error) error {
	return work(ctx)
}

func (m *meteredApp) VolumeHook(context.Context, []string, string) (bool, error) {
	return m.prepared, nil
}

func (m *meteredApp) NoteFreeze(_ []string, took time.Duration) { m.longest = max(m.longest, took) }

func TestRunReportsHowFilesWereRead(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		prepared, tooSlow bool
		wantUnfrozen      bool
		wantFreeze        time.Duration
	}{
		"frozen":               {wantFreeze: time.Second},
		"frozen after a hook":  {prepared: true, wantFreeze: time.Second},
		"too slow":             {tooSlow: true, wantFreeze: storage.MaxFreeze},
		"too slow with a hook": {prepared: true, tooSlow: true, wantUnfrozen: true, wantFreeze: storage.MaxFreeze},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				pods := &meteredApp{prepared: tt.prepared}
				hooks, _ := Run(t.Context(), pods, []string{"v1"}, func(freeze replication.Freezer) error {
					switch {
					case freeze == nil:
						return nil
					case tt.tooSlow:
						return replication.ErrFreeze
					}
					return freeze(t.Context(), func(context.Context) error {
						time.Sleep(time.Second)
						return nil
					})
				})

				if hooks.Unfrozen != tt.wantUnfrozen || pods.longest != tt.wantFreeze {
					t.Errorf("got unfrozen %v and a freeze of %v, want %v and %v", hooks.Unfrozen, pods.longest, tt.wantUnfrozen, tt.wantFreeze)
				}
			})
		})
	}
}

package mirror

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skein-dev/skein/internal/storage/mirrorstate"
)

func TestWriteBackProcessIsRestarted(t *testing.T) {
	t.Parallel()
	killed := errors.New("signal: killed")
	for name, tt := range map[string]struct {
		mounted        bool
		lifetime       time.Duration
		exit           error
		starts, logged int
	}{
		"no volume":           {},
		"exits without error": {mounted: true, starts: 150},
		"fails at once":       {mounted: true, exit: killed, starts: 150, logged: 1},
		"fails now and then":  {mounted: true, lifetime: time.Minute, exit: killed, starts: 3, logged: 3},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var log strings.Builder
				s := newIdleSupervisor(t)
				s.log = slog.New(slog.NewTextHandler(&log, nil))

				starts := 0
				run := func(context.Context) error {
					starts++
					time.Sleep(tt.lifetime)
					return tt.exit
				}
				runFor(t, 149*time.Second+time.Second/2, func(ctx context.Context) {
					s.restartWriteBack(ctx, func() bool { return tt.mounted }, run)
				})

				if logged := strings.Count(log.String(), "\n"); starts != tt.starts || logged != tt.logged {
					t.Errorf("got %d starts and %d log lines, want %d and %d", starts, logged, tt.starts, tt.logged)
				}
			})
		})
	}
}

func TestFailingWriteBackIsReported(t *testing.T) {
	t.Parallel()
	killed := errors.New("signal: killed")
	for name, tt := range map[string]struct {
		exits int // before the process keeps running
		exit  error
		want  string
	}{
		"killed once":         {exits: 1, exit: killed},
		"keeps failing":       {exits: 100, exit: killed, want: "signal: killed"},
		"exits without error": {exits: 100, want: errWriteBackExited.Error()},
		"has recovered":       {exits: 10, exit: killed},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newIdleSupervisor(t)
				s.mounts["v"] = &mount{epoch: 1}

				starts := 0
				run := func(ctx context.Context) error {
					starts++
					if starts <= tt.exits {
						return tt.exit
					}
					<-ctx.Done()
					return nil
				}
				runFor(t, 30*time.Second+time.Second/2, func(ctx context.Context) {
					s.restartWriteBack(ctx, func() bool { return true }, run)
				})

				s.mu.Lock()
				defer s.mu.Unlock()
				got := s.describeRunning("v", mirrorstate.Status{Epoch: 1}).Problem
				if (got == "") != (tt.want == "") || !strings.Contains(got, tt.want) {
					t.Errorf("the primary reports the problem %q, want one with %q", got, tt.want)
				}
				if got := s.describeRunning("other", mirrorstate.Status{}).Problem; got != "" {
					t.Errorf("a mirror reports the problem %q, want none", got)
				}
			})
		})
	}
}

func TestWriteBackRunsIfMountsAreUnknown(t *testing.T) {
	t.Parallel()
	s := newIdleSupervisor(t)
	if s.mayHaveMounts() {
		t.Error("a node that has never had a mirrored volume needs the process")
	}

	if err := os.Symlink(s.cfg.RunDir, s.cfg.RunDir); err != nil {
		t.Fatal(err)
	}
	if !s.mayHaveMounts() {
		t.Error("an unreadable directory counts as empty")
	}
}

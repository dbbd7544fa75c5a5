package watchdog

import (
	"context"
	"log/slog"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"
)

func TestDeadlockStopsNotifications(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		notified := 0
		stuck := make(chan struct{})
		checks := 0
		go Run(ctx, Config{
			Logger: slog.New(slog.DiscardHandler),
			Notify: func() error { notified++; return nil },
			Check: func() {
				checks++
				if checks > 3 {
					<-stuck
				}
			},
		})
		time.Sleep(5 * interval / 2)
		synctest.Wait()
		if notified != 3 {
			t.Errorf("notified %d times in two and a half intervals, want 3", notified)
		}
		time.Sleep(time.Hour)
		synctest.Wait()
		if notified != 3 {
			t.Errorf("notified %d times, want no more after the deadlock", notified)
		}
		close(stuck)
	})
}

func TestNoNotificationBeforeListening(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		err := Run(ctx, Config{
			Logger: slog.New(slog.DiscardHandler), Socket: filepath.Join(t.TempDir(), "absent"),
			Notify: func() error { t.Error("notified the shim before the socket was listening"); return nil },
		})
		if err != nil {
			t.Error(err)
		}
	})
}

func TestFirstNotificationWaitsForStart(t *testing.T) {
	for startTime, want := range map[time.Duration]time.Duration{5 * time.Second: 5 * time.Second, time.Hour: startTimeout} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			start := time.Now()
			Run(ctx, Config{
				Starting: func() bool { return time.Since(start) < startTime },
				Notify:   func() error { cancel(); return nil },
				Check:    func() {},
			})
			if got := time.Since(start); got != want {
				t.Errorf("with a start of %v, the first notification came after %v, want %v", startTime, got, want)
			}
		})
	}
}

package binding

import (
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/storage"
)

func TestRetentionSurvivesClockAndLeaderChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v := &corev1.PersistentVolume{}
		v.Name = "v"
		storage.ReleaseVolume(v, time.Now().Add(storage.KeepDeleted))
		released := time.Now()
		var b retentionClock
		written := 0
		for n := 0; ; n++ {
			if n%300 == 0 {
				b = retentionClock{} // leader change
			}
			wall := time.Now().Add(time.Duration(n%7-3) * 1000 * time.Hour)
			expired, changed := b.advance(v, b.tick(), wall)
			if changed {
				written++
			}
			if expired {
				break
			}
			if until, _ := storage.KeptUntil(v); changed && until.Sub(wall) > storage.KeepDeleted {
				t.Fatalf("at %s: retention deadline %s is more than KeepDeleted away", wall, until)
			}
			time.Sleep(10 * time.Minute)
		}
		if kept := time.Since(released); kept < storage.KeepDeleted || kept > storage.KeepDeleted+6*time.Hour || written > 7*24 {
			t.Errorf("retained for %s with %d writes, want about KeepDeleted and at most one write an hour", kept, written)
		}
	})
}

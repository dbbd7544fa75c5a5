package usage

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestLongestRecentFreezeIsReported(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := NewVolumeMeter(nil, nil)
		expect := func(id string, want time.Duration) {
			t.Helper()
			if got := m.longestFreeze(id); got != want {
				t.Errorf("volume %s: got %v, want %v", id, got, want)
			}
		}

		m.NoteFreeze([]string{"a", "b"}, 2*time.Second)
		time.Sleep(24 * time.Hour)
		m.NoteFreeze([]string{"a"}, time.Second)
		expect("a", 2*time.Second)
		expect("b", 2*time.Second)
		expect("c", 0)

		time.Sleep(2 * time.Hour)
		expect("b", 0)
		m.NoteFreeze([]string{"a"}, time.Second)
		expect("a", time.Second)
	})
}

package consensus

import (
	"testing"
	"time"
)

func TestScaledTimeout(t *testing.T) {
	for verify, want := range map[time.Duration]time.Duration{
		0:                      300 * time.Millisecond,
		40 * time.Microsecond:  300 * time.Millisecond,
		400 * time.Microsecond: 300 * time.Millisecond,
		800 * time.Microsecond: 600 * time.Millisecond,
		time.Minute:            time.Second,
	} {
		if got := scaledTimeout(verify); got != want {
			t.Errorf("scaledTimeout(%v) = %v, want %v", verify, got, want)
		}
	}
	if got := verifyTime(); got <= 0 || got > time.Second {
		t.Errorf("verifyTime() = %v, want between 0 and 1s", got)
	}
}

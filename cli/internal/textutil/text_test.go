package textutil

import (
	"testing"
	"time"
)

func TestAge(t *testing.T) {
	for want, d := range map[string]time.Duration{
		"0s":    -time.Minute,
		"5s":    5*time.Second + 900*time.Millisecond,
		"119s":  119 * time.Second,
		"2m":    2 * time.Minute,
		"3m12s": 192 * time.Second,
		"10m":   10*time.Minute + 59*time.Second,
		"179m":  179 * time.Minute,
		"3h":    3 * time.Hour,
		"7h59m": 7*time.Hour + 59*time.Minute,
		"47h":   47*time.Hour + 59*time.Minute,
		"2d":    48 * time.Hour,
		"7d23h": 8*24*time.Hour - time.Second,
		"729d":  729 * 24 * time.Hour,
		"2y1d":  731 * 24 * time.Hour,
		"9y":    9 * 366 * 24 * time.Hour,
	} {
		if got := Age(d); got != want {
			t.Errorf("Age(%v) = %q, want %q", d, got, want)
		}
	}
}

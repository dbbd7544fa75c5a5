package route

import (
	"testing"
	"time"
)

func TestDescribePause(t *testing.T) {
	for pause, want := range map[time.Duration]string{
		18 * time.Second: "the project was paused for 18s",
		5 * time.Minute:  "the project was paused for 5m0s, and requests failed once they had waited for 2m0s",
	} {
		if got := DescribePause(pause); got != want {
			t.Errorf("DescribePause(%v) = %q, want %q", pause, got, want)
		}
	}
}

package replication

import (
	"testing"
	"time"
)

func TestRacilyCleanStamps(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		ctime timestamp
		read  time.Duration // after second 100
		want  bool
	}{
		{timestamp{100, 1}, 10 * time.Millisecond, false},
		{timestamp{100, 1}, 30 * time.Millisecond, true},
		{timestamp{100, 0}, 1010 * time.Millisecond, false},
		{timestamp{100, 0}, 1030 * time.Millisecond, true},
	} {
		if got := (stamp{ctime: tt.ctime}).settledAt(time.Unix(100, 0).Add(tt.read)); got != tt.want {
			t.Errorf("ctime %v, read after %v: settled = %v, want %v", tt.ctime, tt.read, got, tt.want)
		}
	}
}

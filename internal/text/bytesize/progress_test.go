package bytesize

import (
	"testing"
	"time"
)

func TestProgress(t *testing.T) {
	tests := []struct {
		done, total int64
		elapsed     time.Duration
		want        string
	}{
		{0, 1 << 30, time.Minute, "0B of 1Gi"},
		{1 << 20, 1 << 30, time.Millisecond, "1Mi of 1Gi"},
		{1 << 30, 0, 8 * time.Second, "1Gi, 128Mi/s"},
		{1 << 30, 4 << 30, 8 * time.Second, "1Gi of 4Gi, 128Mi/s, 24s left"},
		{1 << 30, 9 << 30, 8 * time.Second, "1Gi of 9Gi, 128Mi/s, 1m04s left"},
		{1 << 30, 101 << 30, 8 * time.Second, "1Gi of 101Gi, 128Mi/s, 14m left"},
		{1 << 30, 450 << 30, 8 * time.Second, "1Gi of 450Gi, 128Mi/s, 1h00m left"},
		{1, 1 << 60, time.Hour, "1B of 1Ei, 0B/s, over 100h left"},
		{2 << 30, 1 << 30, 8 * time.Second, "2Gi of 2Gi, 256Mi/s"},
	}
	for _, tt := range tests {
		if got := Progress(tt.done, tt.total, tt.elapsed); got != tt.want {
			t.Errorf("Progress(%d, %d, %v) = %q, want %q", tt.done, tt.total, tt.elapsed, got, tt.want)
		}
	}
}

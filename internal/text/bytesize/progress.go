package bytesize

import (
	"fmt"
	"math"
	"time"
)

// Progress describes a copy that has transferred done of total bytes in the time elapsed:
// "1Gi of 4Gi, 102.4Mi/s, 30s left". total is an estimate, or 0 if it is unknown. The rate is the
// average, and is omitted during the first second.
func Progress(done, total int64, elapsed time.Duration) string {
	text := BinaryWithUnit(done)
	if total > 0 {
		text += " of " + BinaryWithUnit(max(total, done))
	}
	if elapsed < time.Second || done <= 0 {
		return text
	}

	rate := float64(done) / elapsed.Seconds()
	text += ", " + BinaryWithUnit(int64(rate)) + "/s"
	if done >= total {
		return text
	}
	return text + ", " + timeLeft(float64(total-done)/rate) + " left"
}

// timeLeft rounds up, to seconds below ten minutes and to minutes otherwise.
func timeLeft(seconds float64) string {
	if seconds > 100*3600 {
		return "over 100h"
	}

	whole := int(math.Ceil(seconds))
	minutes := (whole + 59) / 60
	switch {
	case whole < 60:
		return fmt.Sprintf("%ds", whole)
	case whole < 600:
		return fmt.Sprintf("%dm%02ds", whole/60, whole%60)
	case minutes < 60:
		return fmt.Sprintf("%dm", minutes)
	}
	return fmt.Sprintf("%dh%02dm", minutes/60, minutes%60)
}

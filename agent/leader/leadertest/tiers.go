package leadertest

import (
	"os"
	"strconv"
	"testing"
	"time"
)

// Seeds returns how many seeds a randomized test should try: n by default, 1 with -short, and
// five times n with the build tag "long". The environment variable LEADER_SEEDS overrides it.
func Seeds(n uint64) uint64 {
	if n, err := strconv.ParseUint(os.Getenv("LEADER_SEEDS"), 10, 64); err == nil {
		return n
	}
	switch {
	case testing.Short():
		return 1
	case long:
		return 5 * n
	default:
		return n
	}
}

// Stride returns the interval between injection points for a test that injects a fault throughout
// an operation. It returns step, or five times step with -short.
func Stride[T int | time.Duration](step T) T {
	if testing.Short() {
		return 5 * step
	}
	return step
}

// SkipIfShort skips a test that is too slow for the -short run under the race detector.
func SkipIfShort(t *testing.T) {
	t.Helper()
	if testing.Short() {
		t.Skip("slow; skipped with -short")
	}
}

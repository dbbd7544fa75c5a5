//go:build !unix

package tarcopy

import (
	"math"
	"os"
	"time"
)

// setDistantModTime sets the time closest to t that package os supports.
func setDistantModTime(root *os.Root, name string, t time.Time) error {
	closest := time.Unix(0, math.MaxInt64)
	if t.Unix() < 0 {
		closest = time.Unix(0, math.MinInt64)
	}
	return root.Chtimes(name, closest, closest)
}

package tarcopy

import (
	"os"
	"time"
)

// SetModTime sets the access and modification times of a file. Unlike Chtimes, it handles times
// outside the years 1678 to 2262, where the platform can.
func SetModTime(root *os.Root, name string, t time.Time) error {
	if time.Unix(0, t.UnixNano()).Equal(t) {
		return root.Chtimes(name, t, t)
	}
	return setDistantModTime(root, name, t)
}

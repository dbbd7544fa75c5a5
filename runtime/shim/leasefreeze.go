package shim

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
)

// A LeaseFreeze is the most recent period in which the shim kept a Pod frozen because its lease had
// expired. The shim writes it to memory/frozen/POD, as two times in nanoseconds since boot. Older
// shims do not write it.
type LeaseFreeze struct {
	Start time.Duration // 0 if the Pod has never been frozen
	End   time.Duration // 0 while the Pod is frozen
}

// Active reports whether the Pod is still frozen.
func (f LeaseFreeze) Active() bool { return f.Start != 0 && f.End == 0 }

// LeaseFreezes returns the directory of the LeaseFreeze files.
func (d Dir) LeaseFreezes() string { return filepath.Join(d.Memory(), "frozen") }

// WriteLeaseFreeze replaces the LeaseFreeze of a Pod.
func (d Dir) WriteLeaseFreeze(pod string, f LeaseFreeze) error {
	_ = os.Mkdir(d.LeaseFreezes(), 0o700) // it usually exists; any other error also fails the write

	text := strconv.FormatInt(int64(f.Start), 10) + " " + strconv.FormatInt(int64(f.End), 10) + "\n"
	return atomicfile.WriteUnsynced(filepath.Join(d.LeaseFreezes(), pod), []byte(text))
}

// ReadLeaseFreeze returns the LeaseFreeze of a Pod, or the zero value if none is readable.
func (d Dir) ReadLeaseFreeze(pod string) LeaseFreeze {
	text, err := os.ReadFile(filepath.Join(d.LeaseFreezes(), pod))
	fields := strings.Fields(string(text))
	if err != nil || len(fields) < 2 { // a newer shim may add fields
		return LeaseFreeze{}
	}

	start, startErr := strconv.ParseInt(fields[0], 10, 64)
	end, endErr := strconv.ParseInt(fields[1], 10, 64)
	if startErr != nil || endErr != nil {
		return LeaseFreeze{}
	}
	return LeaseFreeze{Start: time.Duration(start), End: time.Duration(end)}
}

// RemoveLeaseFreeze deletes the LeaseFreeze of a Pod.
func (d Dir) RemoveLeaseFreeze(pod string) error { return remove(filepath.Join(d.LeaseFreezes(), pod)) }

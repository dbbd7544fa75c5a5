package shim

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
)

// A Freeze pauses all processes of a Pod until a deadline. The shim freezes and thaws the
// processes, so they resume on time even if the agent dies.
//
// A Freeze is stored in memory/freezes/POD. The file holds the boot ID, the deadline in nanoseconds
// since boot, and the Pod's cgroups in the same format as a [Lease].
type Freeze struct {
	Boot   string
	Until  time.Duration // since boot; a time in the past ends the freeze
	Groups []string
}

// Freezes returns the directory of freeze files.
func (d Dir) Freezes() string { return filepath.Join(d.Memory(), "freezes") }

// WriteFreeze asks the shim to freeze or thaw a Pod.
func (d Dir) WriteFreeze(pod string, f Freeze) error {
	if err := os.MkdirAll(d.Freezes(), 0o700); err != nil {
		return err
	}
	text := f.Boot + " " + strconv.FormatInt(int64(f.Until), 10) + "\n" + strings.Join(f.Groups, "\n") + "\n"
	return atomicfile.WriteUnsynced(filepath.Join(d.Freezes(), pod), []byte(text))
}

// ReadFreeze reads a Pod's freeze file.
func (d Dir) ReadFreeze(pod string) (Freeze, error) {
	text, err := os.ReadFile(filepath.Join(d.Freezes(), pod))
	if err != nil {
		return Freeze{}, err
	}
	lines := strings.Split(strings.TrimSpace(string(text)), "\n")
	f := strings.Fields(lines[0])
	if len(f) < 2 || len(lines) < 2 { // a newer agent may add fields
		return Freeze{}, errMalformedFreeze
	}
	until, err := strconv.ParseInt(f[1], 10, 64)
	return Freeze{Boot: f[0], Until: time.Duration(until), Groups: lines[1:]}, err
}

// RemoveFreeze deletes a Pod's freeze file.
func (d Dir) RemoveFreeze(pod string) error { return remove(filepath.Join(d.Freezes(), pod)) }

const errMalformedFreeze = malformed("malformed freeze file")

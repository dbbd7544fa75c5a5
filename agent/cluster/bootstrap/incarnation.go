package bootstrap

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
)

// NextIncarnation returns a number that increases with every agent start, even if the clock went
// backward.
func NextIncarnation(dir string, now time.Time) (uint64, error) {
	path := filepath.Join(dir, "epoch")
	last := uint64(0)
	text, err := os.ReadFile(path)
	switch {
	case err == nil:
		if last, err = strconv.ParseUint(strings.TrimSpace(string(text)), 10, 64); err != nil {
			last = 0 // corrupt; fall back to the clock
		}
	case !errors.Is(err, os.ErrNotExist):
		return 0, err
	}
	next := max(last+1, uint64(now.UnixMilli()))
	return next, atomicfile.Write(path, []byte(strconv.FormatUint(next, 10)))
}

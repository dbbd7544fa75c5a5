package loopdev

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"sync"

	"golang.org/x/sys/unix"
)

// candidates has the devices that this process is trying to attach. The kernel offers the same free
// device to every caller until one has attached it, so they would otherwise succeed one at a time.
var candidates = candidateSet{taken: map[int]bool{}}

type candidateSet struct {
	mu    sync.Mutex
	taken map[int]bool // by device number
}

// take returns the number of a device that is probably free, and that no other caller has taken.
func (s *candidateSet) take(control int) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	number, err := unix.IoctlRetInt(control, unix.LOOP_CTL_GET_FREE)
	if err != nil {
		return 0, err
	}

	if s.taken[number] {
		for s.taken[number] || isAttached(number) {
			number++
		}
		err := unix.IoctlSetInt(control, unix.LOOP_CTL_ADD, number)
		if err != nil && !errors.Is(err, unix.EEXIST) {
			return 0, err
		}
	}

	s.taken[number] = true
	return number, nil
}

func (s *candidateSet) release(number int) {
	s.mu.Lock()
	defer s.mu.Unlock()

	delete(s.taken, number)
}

func deviceName(number int) string { return "loop" + strconv.Itoa(number) }

func isAttached(number int) bool {
	_, err := os.Stat(filepath.Join("/sys/block", deviceName(number), "loop"))
	return err == nil
}

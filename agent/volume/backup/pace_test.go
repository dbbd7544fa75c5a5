package backup

import (
	"errors"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestPacedReaderWaitsForDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		syncs := 0
		var syncErr error
		r := paced([]io.Reader{strings.NewReader("abcd")}, func() error {
			syncs++
			time.Sleep(time.Second) // a slow disk must not cause a sync before every read
			return syncErr
		})[0]

		for _, step := range []struct {
			pause time.Duration
			syncs int
		}{{0, 0}, {paceInterval, 1}, {0, 1}} {
			time.Sleep(step.pause)
			if n, err := r.Read(make([]byte, 1)); n != 1 || err != nil || syncs != step.syncs {
				t.Fatalf("Read() = %d, %v after %d syncs, want %d syncs", n, err, syncs, step.syncs)
			}
		}

		syncErr = errors.New("I/O error")
		time.Sleep(paceInterval)
		if _, err := r.Read(make([]byte, 1)); !errors.Is(err, syncErr) {
			t.Errorf("Read() = %v, want the error of the sync", err)
		}
	})
}

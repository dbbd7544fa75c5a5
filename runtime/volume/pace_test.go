package volume

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

func TestPacerWaitsOnlyForSlowDisk(t *testing.T) {
	const intervals = 10
	for name, tt := range map[string]struct{ sync, want time.Duration }{
		"fast disk": {paceInterval / 2, intervals * paceInterval},
		"slow disk": {time.Second, paceInterval + (intervals-1)*time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				syncs := 0
				p := newPacer(func() error {
					time.Sleep(tt.sync)
					syncs++
					return nil
				})

				start := time.Now()
				for range 2 * intervals {
					time.Sleep(paceInterval / 2)
					p.pace()
				}
				took := time.Since(start)

				if err := p.wait(); err != nil || took != tt.want || syncs != intervals {
					t.Errorf("the writes took %v with %d syncs and the error %v; want %v and %d syncs", took, syncs, err, tt.want, intervals)
				}
			})
		})
	}
}

func TestPacerKeepsFirstError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		failure := errors.New("I/O error")
		results := make(chan error, 1)
		results <- failure
		close(results)

		p := newPacer(func() error { return <-results })
		for range 3 {
			time.Sleep(paceInterval)
			p.pace()
		}

		if err := p.wait(); !errors.Is(err, failure) {
			t.Errorf("wait() = %v, want the error of the first sync", err)
		}
	})
}

//go:build kernel

package volume

import (
	"fmt"
	"sync"
	"testing"
)

func TestConcurrentPodsCreateVolumeOnce(t *testing.T) {
	s, _ := open(t)
	for round := range 10 {
		var wg sync.WaitGroup
		for pod := range 4 {
			wg.Go(func() {
				v := Persistent{ID: fmt.Sprint("v", round), New: true}
				if _, err := s.Persistent(t.Context(), fmt.Sprint("p", pod), "c.0", round, v, ""); err != nil {
					t.Error(err)
				}
			})
		}
		wg.Wait()
	}
}

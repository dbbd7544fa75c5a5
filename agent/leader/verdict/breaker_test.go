package verdict

import (
	"fmt"
	"testing"
	"time"
)

func TestBreakerCountsDistinctNodes(t *testing.T) {
	m := New("n1", Defaults())
	now := time.Unix(1000, 0)
	for range 20 {
		now = now.Add(100 * time.Millisecond)
		m.recordSuspicion(now, &node{name: "n2"})
	}
	if m.breaker.tripped {
		t.Fatal("twenty suspicions of one node tripped the breaker")
	}
	for i := range minBurst {
		m.recordSuspicion(now, &node{name: fmt.Sprint("m", i)})
	}
	if !m.breaker.tripped {
		t.Errorf("%d simultaneous suspects did not trip the breaker", minBurst+1)
	}
}

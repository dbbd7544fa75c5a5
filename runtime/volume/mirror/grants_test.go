package mirror

import (
	"testing"
	"time"

	"github.com/skein-dev/skein/internal/storage/mirrorstate"
)

func TestOnlyFirstPrimaryOfAdoptedImageWaitsForNoLease(t *testing.T) {
	g := grants{last: time.Minute}
	adopted := mirrorstate.New(0, 1<<20, mirrorstate.Member{Image: "a", Node: "n1"}).Add("b", "n2")
	adopted.Formatted = true
	if got := g.expiry(adopted); got != 0 {
		t.Errorf("the first primary waits until %v", got)
	}

	started, err := adopted.Accept("n1", mirrorstate.Proposal{Revision: adopted.Revision, Term: "t", InSync: []string{"a", "b"}})
	if err != nil {
		t.Fatal(err)
	}
	promoted, _ := started.Promote("b")
	for _, record := range []mirrorstate.Record{started, promoted} {
		if got, want := g.expiry(record), g.last+leaseWait; got != want {
			t.Errorf("the primary after epoch %d waits until %v, want %v", record.Epoch, got, want)
		}
	}
}

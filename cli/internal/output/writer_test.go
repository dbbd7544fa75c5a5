package output

import (
	"context"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// stuck is a reader that stands still: nothing can be written any more.
type stuck struct{ until chan struct{} }

func (s stuck) Write([]byte) (int, error) {
	<-s.until
	return 0, os.ErrClosed
}

func TestACancelledCommandWaitsForNoReader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reader := stuck{make(chan struct{})}
		defer close(reader.until)
		ctx, cancel := context.WithCancel(t.Context())
		out := &outlet{ctx: ctx, w: reader}
		go func() {
			time.Sleep(time.Hour)
			cancel()
		}()
		begun := time.Now()
		if _, err := out.Write([]byte("y\n")); err == nil {
			t.Error("a write that nobody read went well")
		}
		if took := time.Since(begun); took != time.Hour+lastWrite {
			t.Errorf("it was given up after %s, want %s behind the cancellation", took, lastWrite)
		}
		begun = time.Now()
		if _, err := out.Write([]byte("y\n")); err == nil || time.Since(begun) != 0 {
			t.Errorf("the next one was tried again: %v", err)
		}
	})
}

func TestWhatIsOnItsWayIsStillPrinted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		var into strings.Builder
		out := &outlet{ctx: ctx, w: &into}
		if _, err := out.Write([]byte("the last line")); err != nil || into.String() != "the last line" {
			t.Errorf("got %q, %v", into.String(), err)
		}
	})
}

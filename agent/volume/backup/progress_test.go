package backup

import (
	"net/http"
	"sync/atomic"
	"testing"
)

func TestStoreReportsProgressWhileItRuns(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	var lastRead, lastTotal atomic.Int64
	w.intercept.Store(interceptor(func(rw http.ResponseWriter, r *http.Request, bucket http.Handler) {
		read, total := w.backups.StoreProgress("v1")
		lastRead.Store(read)
		lastTotal.Store(total)
		bucket.ServeHTTP(rw, r)
	}))

	if _, err := w.store(t.Context(), first, false); err != nil {
		t.Fatal(err)
	}
	size := int64(len(w.read(t, "v1/f") + w.read(t, "v1/large")))
	if lastRead.Load() != size || lastTotal.Load() != size {
		t.Errorf("the last progress was %d of %d bytes; the files have %d", lastRead.Load(), lastTotal.Load(), size)
	}
	if read, _ := w.backups.StoreProgress("v1"); read != 0 {
		t.Errorf("a finished backup still reports %d bytes", read)
	}
}

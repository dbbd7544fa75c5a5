package api

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestWritePacer(t *testing.T) {
	for _, tc := range []struct {
		name       string
		size       int
		each, want time.Duration // for one write, and for three
	}{
		{"small writes do not wait", largeWrite - 1, time.Second, time.Second},
		{"large writes take turns", largeWrite, time.Second, 3 * time.Second},
		{"a slow write loses its turn", maxReadAhead + 1, time.Minute, 2*largeWriteTurn + time.Minute},
	} {
		synctest.Test(t, func(t *testing.T) {
			p, start := newWritePacer(), time.Now()
			handler := http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
				if n, err := io.Copy(io.Discard, r.Body); n != int64(tc.size) || err != nil {
					t.Errorf("%s: read %d bytes with error %v, want %d", tc.name, n, err, tc.size)
				}
				time.Sleep(tc.each)
			})
			var wg sync.WaitGroup
			for range 3 {
				wg.Go(func() {
					r := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/", strings.NewReader(strings.Repeat("x", tc.size)))
					r.ContentLength = -1
					p.serve(httptest.NewRecorder(), r, handler)
				})
			}
			wg.Wait()
			if got := time.Since(start); got != tc.want {
				t.Errorf("%s: three writes took %v, want %v", tc.name, got, tc.want)
			}
		})
	}
}

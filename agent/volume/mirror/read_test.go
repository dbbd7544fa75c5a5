package mirror

import (
	"context"
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"
)

func TestReadRefusesInvalidIDs(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ volume, snapshot string }{
		{"", "s"}, {"..", "s"}, {"v/../../other", "retired-1"}, {"v", "retired-"}, {"v", "retired-1/../../other"},
	} {
		if read, err := newRead(tt.volume, tt.snapshot); err == nil {
			t.Errorf("%+v: got the request %+v, want an error", tt, read)
		}
	}
}

func TestReadsAreLimited(t *testing.T) {
	t.Parallel()
	cfg := newIdleSupervisor(t).cfg
	synctest.Test(t, func(t *testing.T) {
		s := New(cfg) // it is not running, so each read waits for the mirror process
		read := func(ctx context.Context) error {
			_, err := s.PackSnapshot(ctx, "v", "s", ".", io.Discard)
			return err
		}

		ctx, cancel := context.WithCancel(t.Context())
		results := make(chan error, maxReads)
		for range maxReads {
			go func() { results <- read(ctx) }()
		}
		synctest.Wait()
		if err := read(t.Context()); !errors.Is(err, ErrTooManyReads) {
			t.Errorf("got %v beyond the limit, want ErrTooManyReads", err)
		}

		cancel()
		for range maxReads {
			if err := <-results; !errors.Is(err, context.Canceled) {
				t.Errorf("got %v for a canceled read", err)
			}
		}

		start := time.Now()
		err := read(t.Context())
		if took := time.Since(start); !errors.Is(err, errReadTimeout) || took != readRequestTimeout {
			t.Errorf("got %v after %v, want the read to be admitted and to time out", err, took)
		}

		if err := s.unmountAll(t.Context()); err != nil {
			t.Fatal(err)
		}
		if err := read(t.Context()); !errors.Is(err, errReadAtShutdown) {
			t.Errorf("got %v during a shutdown", err)
		}
	})
}

package backupsource

import (
	"context"
	"sync/atomic"
)

// A Meter counts the bytes that a backup has read. It is passed in a context, from the code that
// sends the progress to the code that reads the files. Its methods may be called concurrently.
type Meter struct {
	read, total atomic.Int64
}

type meterKey struct{}

// WithMeter returns a context with a new Meter.
func WithMeter(ctx context.Context) (context.Context, *Meter) {
	m := &Meter{}
	return context.WithValue(ctx, meterKey{}, m), m
}

// MeterOf returns the context's Meter, or else an unused one.
func MeterOf(ctx context.Context) *Meter {
	if m, ok := ctx.Value(meterKey{}).(*Meter); ok {
		return m
	}
	return &Meter{}
}

// Expect adds to the bytes that will be read.
func (m *Meter) Expect(n int64) { m.total.Add(n) }

// Add adds to the bytes that were read.
func (m *Meter) Add(n int64) { m.read.Add(n) }

// Set copies the counts of another Meter.
func (m *Meter) Set(read, total int64) {
	m.read.Store(read)
	m.total.Store(total)
}

// Counts returns the bytes that were read, and an estimate of their total, which is 0 if unknown.
func (m *Meter) Counts() (read, total int64) { return m.read.Load(), m.total.Load() }

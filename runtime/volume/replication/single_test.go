package replication

import (
	"context"
	"io"
	"time"
)

// single describes a Group with one member.
type single struct {
	ID         string
	Generation int64
	Freeze     Freezer
	Await      func(context.Context) error
	MaxFreeze  time.Duration
	Rate       int64
	Progress   func(Progress)
}

func (v single) group() Group {
	return Group{Members: []Member{{v.ID, v.Generation}}, Freeze: v.Freeze, Await: v.Await, MaxFreeze: v.MaxFreeze, Rate: v.Rate, Progress: v.Progress}
}

func (s *Store) copyOne(ctx context.Context, from *Store, v single) (Report, error) {
	reports, err := s.ReplicateFrom(ctx, from, v.group())
	return reports[0], err
}

func (s *Store) sendOne(ctx context.Context, conn io.ReadWriteCloser, v single) (Report, error) {
	reports, err := s.Send(ctx, []io.ReadWriteCloser{conn}, v.group())
	return reports[0], err
}

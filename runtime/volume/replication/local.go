package replication

import (
	"cmp"
	"context"
	"errors"
	"io"
	"sync"
)

// CopyFrom replicates a group of volumes from another store of this process into s.
func (s *Store) CopyFrom(ctx context.Context, from *Store, g Group) ([]Report, error) {
	conns, errs := make([]io.ReadWriteCloser, len(g.Members)), make([]error, len(g.Members))
	var wg sync.WaitGroup
	for i, m := range g.Members {
		here, there := pipe()
		conns[i] = here
		wg.Go(func() {
			defer func() { _ = there.Close() }()
			_, errs[i] = s.Receive(ctx, there, Target(m))
		})
	}
	reports, err := from.Send(ctx, conns, g)
	wg.Wait()
	return reports, cmp.Or(err, cmp.Or(errs...))
}

// A duplex is one end of a connection within the process.
type duplex struct {
	*io.PipeReader
	*io.PipeWriter
}

func (d duplex) Close() error { return errors.Join(d.PipeReader.Close(), d.PipeWriter.Close()) }

func pipe() (a, b duplex) {
	ar, bw := io.Pipe()
	br, aw := io.Pipe()
	return duplex{ar, aw}, duplex{br, bw}
}

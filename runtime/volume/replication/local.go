package replication

import (
	"cmp"
	"context"
	"errors"
	"io"
	"sync"
)

// ReplicateFrom replicates a group of volumes into s from another store in this process.
func (s *Store) ReplicateFrom(ctx context.Context, from *Store, g Group) ([]Report, error) {
	conns := make([]io.ReadWriteCloser, len(g.Members))
	errs := make([]error, len(g.Members))
	var wg sync.WaitGroup
	for i, m := range g.Members {
		sendEnd, recvEnd := pipe()
		conns[i] = sendEnd
		wg.Go(func() {
			defer func() { _ = recvEnd.Close() }()
			_, errs[i] = s.Receive(ctx, recvEnd, Target(m))
		})
	}
	reports, err := from.Send(ctx, conns, g)
	wg.Wait()
	return reports, cmp.Or(err, cmp.Or(errs...))
}

// duplex is one end of an in-process connection.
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

package lab

import (
	"cmp"
	"context"
	"errors"
	"os"
	"path/filepath"
	"sync"

	"github.com/skein-dev/skein/internal/atomicfile"
)

// join adds new nodes to the cluster, all at once.
func (l *Lab) join(ctx context.Context, nodes []*node, token string) error {
	if len(nodes) == 0 {
		return nil
	}
	file := filepath.Join(l.dir, "join.token")
	if err := atomicfile.WriteUnsynced(file, []byte(token+"\n")); err != nil {
		return err
	}
	defer func() { _ = os.Remove(file) }() // the token is a secret and is no longer needed
	args := []string{"--token-file", file}
	members, _ := l.split()
	for _, n := range members[:min(len(members), 3)] {
		args = append(args, "--join", l.advertise(n))
	}
	return errors.Join(l.joinTogether(ctx, nodes, args), l.save())
}

// joinTogether starts the agents of nodes with args, and waits until each responds.
func (l *Lab) joinTogether(ctx context.Context, nodes []*node, args []string) error {
	errs := make([]error, len(nodes))
	var wg sync.WaitGroup
	for i, n := range nodes {
		l.printf("joining %s", n.Name)
		w := &launch{node: n, done: make(chan struct{})}
		if _, running := l.shim(n); !running { // already running if an earlier "up" was interrupted
			w, errs[i] = l.start(n, args...)
			if errs[i] != nil {
				continue
			}
		}
		wg.Go(func() { errs[i] = l.awaitAPIFor(ctx, w, joinTimeout) })
	}
	wg.Wait()
	for i, n := range nodes {
		n.Joined = errs[i] == nil
	}
	return cmp.Or(errs...)
}

package lab

import (
	"cmp"
	"context"
	"errors"
	"os"
	"path/filepath"
	"time"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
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

// admissionTime is added to joinTimeout for each joining node, because a busy leader admits the
// nodes one after another.
const admissionTime = 2 * time.Second

// joinTogether starts the agents of nodes with args, and waits until each responds.
func (l *Lab) joinTogether(ctx context.Context, nodes []*node, args []string) error {
	errs := make([]error, len(nodes))
	launches := make([]*launch, len(nodes))
	for i, n := range nodes {
		l.printf("joining %s", n.Name)
		launches[i] = &launch{node: n, done: make(chan struct{})}
		if _, running := l.shim(n); !running { // already running if an earlier "up" was interrupted
			launches[i], errs[i] = l.start(n, args...)
		}
	}

	// Poll one agent at a time. Polling all of them would take CPU time from the leader.
	deadline := time.Now().Add(joinTimeout + time.Duration(len(nodes))*admissionTime)
	for i, n := range nodes {
		if errs[i] == nil {
			errs[i] = l.awaitAPIFor(ctx, launches[i], time.Until(deadline))
		}
		n.Joined = errs[i] == nil
	}
	return cmp.Or(errs...)
}

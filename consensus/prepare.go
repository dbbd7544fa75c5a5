package consensus

import (
	"context"
	"errors"

	"github.com/hashicorp/raft"

	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// A Preparation changes the store before a new leader serves. It runs once all entries of earlier
// terms have been applied, and is the only writer until it returns: IsLeader is still false, and no Duty
// has started. It is called again if it returns an error of commit that wraps ErrNotLeader or
// ErrUncertain, as long as the node leads. Any other error stops Node.Run.
type Preparation func(ctx context.Context, commit func(*logv1.Txn) error) error

// Prepare sets the Preparation of each term. It must be called before Run.
func (n *Node) Prepare(p Preparation) { n.prepare = p }

// prepareTerm runs the Preparation, and reports whether this node is still the leader.
func (n *Node) prepareTerm(ctx context.Context, r *raft.Raft, lead *leadership) (bool, error) {
	if n.prepare == nil {
		return true, nil
	}

	codec := newCodec()
	commit := func(txn *logv1.Txn) error {
		p, err := newProposal(txn)
		if err != nil {
			return err
		}
		batch := []*proposal{p}
		deliver(batch, r.Apply(codec.encode(txnEntry(batch)), 0))
		return (<-p.result).err
	}

	var failure error
	leading := n.retryWhileLeading(ctx, r, lead, func() error {
		err := n.prepare(ctx, commit)
		if errors.Is(err, ErrNotLeader) || errors.Is(err, ErrUncertain) {
			return err
		}
		failure = err
		return nil
	})
	if !leading || ctx.Err() != nil {
		return false, nil //nolint:nilerr // the end of a term is not a failure
	}
	return failure == nil, failure
}

package connect

import (
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
)

const (
	// voteTransferTimeout limits how long a node that leaves waits for another to replace it as a voter.
	voteTransferTimeout = 15 * time.Second
	voteTransferPoll    = 50 * time.Millisecond
)

// canTransferVote reports whether the node is a voter that another node could replace.
func (c *ClusterHandler) canTransferVote(node string) bool {
	if !c.NodeIsVoter(node) {
		return false
	}

	eligible := 0
	for name, h := range c.Cfg.Peers.Health() {
		if name == node || h.State != "alive" {
			continue
		}
		if n, ok := c.Node(name); ok && n.Labels[object.LabelVoter] != "never" {
			eligible++
		}
	}
	return eligible >= c.voterCount()
}

// voterCount includes a change that is not committed yet. It returns 0 if the members are unknown.
func (c *ClusterHandler) voterCount() (voters int) {
	members, _, _ := c.Cfg.Consensus.Members()
	for _, m := range members {
		if m.Voter {
			voters++
		}
	}
	return voters
}

// transferVote has a running voter replaced before it is removed. Its removal would otherwise leave
// two of three voters for a moment, and the cluster could not survive the loss of either.
//
// It is an optimization: the removal has checked that it keeps a quorum, and continues if admission
// rejects the label or no node takes over.
func (c *ClusterHandler) transferVote(ctx context.Context, node string) {
	if c.Cfg.Peers.Health()[node].State != "alive" || !c.canTransferVote(node) {
		return
	}

	voters := c.voterCount()
	_, err := c.editNode(ctx, c.Writer(ctx), node, func(n *corev1.Node) error {
		metav1.SetMetaDataLabel(&n.ObjectMeta, object.LabelVoter, "never")
		return nil
	})
	if err != nil {
		return
	}

	// The leader demotes the node once all voters know its successor. A removal before that could
	// leave a voter that refuses to elect the successor.
	awaitsDemotion := func() bool { return c.NodeIsVoter(node) && c.voterCount() > voters }

	ctx, cancel := context.WithTimeout(ctx, voteTransferTimeout)
	defer cancel()
	for c.canTransferVote(node) || awaitsDemotion() {
		select {
		case <-time.After(voteTransferPoll):
		case <-ctx.Done():
			return
		}
	}
}

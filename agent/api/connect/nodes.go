package connect

import (
	"context"
	"errors"
	"slices"

	"connectrpc.com/connect/v2"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// RemoveNode forgets a machine: its key opens nothing any more. It is refused
// while the machine works, or where the voters could not do without it.
func (c *ClusterHandler) RemoveNode(ctx context.Context, req *skeinv1.RemoveNodeRequest) (*skeinv1.RemoveNodeResponse, error) {
	if err := backend.Need(ctx, backend.RoleAdmin); err != nil {
		return nil, err
	}
	name := req.GetNode()
	node, ok := c.Node(name)
	if !ok {
		return nil, backend.NoSuchObject(&skeinv1.ObjectRef{Kind: "node", Name: name})
	}
	if err := c.removable(node, req.GetForce()); err != nil {
		return nil, err
	}
	data, err := c.holdingOf(name)
	if err == nil && !req.GetVolumes() {
		err = data.keep(node)
	}
	if err != nil {
		return nil, err
	}
	lostImages, err := c.saveImages(ctx, req)
	if err != nil {
		return nil, err
	}
	if node, ok = c.Node(name); !ok { // re-read: copying may have taken a while
		return nil, backend.NoSuchObject(&skeinv1.ObjectRef{Kind: "node", Name: name})
	}
	lost := data.owned(name)
	members, version, err := c.Cfg.Consensus.Members()
	if err != nil {
		return nil, err
	}
	for _, m := range members {
		if m.Name == name {
			if err := c.Cfg.Consensus.Remove(ctx, name, version); err != nil {
				return nil, err
			}
		}
	}
	txn := &logv1.Txn{Ops: []*logv1.Op{object.Delete(state.Key{Kind: object.KindNode, Name: name}, object.Version(node))}}
	next, err := c.nextSteps(data, node)
	if err != nil {
		return nil, err
	}
	for _, row := range c.Cfg.Consensus.Store().List(object.KindPod, "", object.NodeIndex(name)) {
		pod, err := object.Decode[corev1.Pod](row)
		if err == nil && core.Exclusive(pod.Annotations) {
			continue // the leader waits for its lease to run out
		}
		txn.Ops = append(txn.Ops, object.Delete(row.Key, row.Version))
	}
	ops, err := c.loseVolumes(lost)
	if err != nil {
		return nil, err
	}
	txn.Ops = append(txn.Ops, ops...)
	if _, err := c.Cfg.Consensus.Commit(ctx, txn); err != nil {
		return nil, err
	}
	message := "its certificate opens nothing any more; \"skeind cleanup --yes\" on it makes it new, to join again"
	if len(lost) > 0 {
		message += "\nlost with it: the data of " + claimNames(lost) + "; a claim that is deleted and made again begins empty"
	}
	return &skeinv1.RemoveNodeResponse{Message: message + lostImages + next + c.fewLeft()}, nil
}

// fewLeft says that too few nodes are left for the cluster to survive another failure, empty if they
// are enough.
func (c *ClusterHandler) fewLeft() string {
	const enough = 3
	left := 0
	for _, row := range c.Cfg.Consensus.Store().List(object.KindNode, "", "") {
		if node, err := object.Decode[corev1.Node](row); err == nil && core.NodeStatus(node) != "Lost" {
			left++
		}
	}
	if left >= enough {
		return ""
	}
	return "\nleft: " + backend.Plural(left, "node") + "; the cluster survives no failure of a voter until there are three again"
}

// refuseLeader says how the node that leads can be removed. Without the only voter nothing can be changed
// any more: the vote has to go to another node first.
func (c *ClusterHandler) refuseLeader(name string, others bool) error { //nolint:revive // others is a fact, not a mode
	hint, text := "stop its agent first; another node leads then", "node %s leads the cluster; nothing was changed"
	switch nodes := len(c.Cfg.Consensus.Store().List(object.KindNode, "", "")); {
	case others:
	case nodes > 1:
		text = "node %s is the only voter, and the cluster stops without it; nothing was changed"
		hint = "\"skein label node " + name + " " + object.LabelVoter + "=never --overwrite\" gives its vote to another node; remove it then"
	default:
		text = "node %s is the whole cluster; nothing was changed"
		hint = "\"skeind cleanup --yes\" on it ends the cluster"
	}
	return backend.Errorf(connect.CodeFailedPrecondition, backend.ExitUnsafe, hint, text, name)
}

func (c *ClusterHandler) removable(node *corev1.Node, force bool) error {
	name := node.Name
	members, _, err := c.Cfg.Consensus.Members()
	if err != nil {
		return err
	}
	if name == c.Cfg.Name {
		return c.refuseLeader(name, slices.ContainsFunc(members, func(m consensus.Member) bool { return m.Voter && m.Name != name }))
	}
	health := c.Cfg.Peers.Health()
	voters, alive := 0, 0
	for _, m := range members {
		if !m.Voter || m.Name == name {
			continue
		}
		voters++
		if m.Name == c.Cfg.Name || health[m.Name].State == "alive" && !c.Diagnoser.Unresponsive(m.Name) {
			alive++
		}
	}
	if c.Votes(name) && alive <= voters/2 {
		return backend.Errorf(connect.CodeFailedPrecondition, backend.ExitUnsafe, "bring other voters back first; see \"skein status\"",
			"without node %s only %d of %d voters would answer, which is no majority; nothing was changed", name, alive, voters)
	}
	running, err := c.Pods("", object.NodeIndex(name), nil)
	if err != nil {
		return err
	}
	running = slices.DeleteFunc(running, core.PodFinished)
	if !force && len(running) > 0 && core.NodeStatus(node) != "Lost" {
		return backend.Errorf(connect.CodeFailedPrecondition, backend.ExitUnsafe, "move them first with \"skein node drain "+name+"\", or use --force",
			"node %s still has %s; nothing was changed", name, backend.Plural(len(running), "Pod"))
	}
	return nil
}

// change reads an object, changes it and writes it, again when it changed
// meanwhile.
func (s *Server) change(ctx context.Context, ref *skeinv1.ObjectRef, f func(object.Object) error) error {
	for range backend.ConflictTries {
		row, _, err := s.Row(ref)
		if err != nil {
			return err
		}
		obj, err := object.DecodeAny(row)
		if err != nil {
			return err
		}
		if err := f(obj); err != nil {
			return err
		}
		op, err := backend.PutIfChanged(obj, row)
		if err != nil || op == nil {
			return err
		}
		_, err = s.Cfg.Consensus.Commit(ctx, &logv1.Txn{Ops: []*logv1.Op{op}})
		var conflict *state.ConflictError
		if !errors.As(err, &conflict) {
			return err
		}
	}
	return backend.Errorf(connect.CodeAborted, backend.ExitFailed, "try again", "%s %q keeps changing", ref.GetKind(), ref.GetName())
}

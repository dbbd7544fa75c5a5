package connect

import (
	"context"
	"errors"
	"slices"

	"connectrpc.com/connect/v2"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/network/zones"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// RemoveNode removes a node from the cluster, which revokes its certificate. It fails if the node
// still runs Pods or is needed for quorum.
func (c *ClusterHandler) RemoveNode(ctx context.Context, req *skeinv1.RemoveNodeRequest) (*skeinv1.RemoveNodeResponse, error) {
	name := req.GetNode()
	node, ok := c.Node(name)
	if !ok {
		return nil, backend.NoSuchObject(&skeinv1.ObjectRef{Kind: "node", Name: name})
	}
	if err := c.checkRemovable(node, req.GetForce()); err != nil {
		return nil, err
	}
	if _, err := c.removableData(node, req); err != nil {
		return nil, err
	}
	lostImages, err := c.saveImages(ctx, req)
	if err != nil {
		return nil, err
	}
	c.transferVote(ctx, name)

	var lost []*corev1.PersistentVolume
	var next string
	change := store.Deletion(object.KeyOf(node), store.DeleteOptions{Direct: true})
	change.Also = func(*store.Result) ([]*logv1.Op, error) {
		data, err := c.removableData(node, req) // again, because copying may have taken a while
		if err != nil {
			return nil, err
		}
		if err := c.removeMember(ctx, name); err != nil {
			return nil, err
		}
		if next, err = c.nextSteps(data, node); err != nil {
			return nil, err
		}
		next += data.snapshots.lossNote()
		lost = data.owned(name)
		ops, err := c.loseVolumes(lost)
		return append(ops, c.removePods(name)...), err
	}
	// A webhook may have run on the node itself.
	result, err := c.Store.Change(ctx, c.Writer(ctx), store.Options{IgnoreFailedWebhooks: req.GetForce()}, change)
	if err != nil {
		return nil, err
	}
	message := `the node's certificate is revoked; run "skeind cleanup --yes" on the node before it joins again`
	if len(lost) > 0 {
		message += "\nthe data of " + claimNames(lost) + " is lost; if you delete and recreate a claim, it starts empty"
	}
	message += lostImages + next + c.fewNodesWarning()
	if note := zones.RemovalNote(c.Cfg.Consensus.Store(), node, c.Cfg.Now()); note != "" {
		message += "\n" + note
	}
	for _, text := range result.Warnings {
		message += "\nwarning: " + text
	}
	return &skeinv1.RemoveNodeResponse{Message: message}, nil
}

// removableData returns the volumes on a node, or an error if the request may not give them up.
func (c *ClusterHandler) removableData(node *corev1.Node, req *skeinv1.RemoveNodeRequest) (nodeData, error) {
	data, err := c.dataOnNode(node.Name)
	if err == nil && !req.GetVolumes() {
		err = data.checkRemovable(node)
	}
	return data, err
}

// removeMember removes a node from Raft, if it is a member.
func (c *ClusterHandler) removeMember(ctx context.Context, name string) error {
	members, version, err := c.Cfg.Consensus.Members()
	if err != nil || !slices.ContainsFunc(members, func(m consensus.Member) bool { return m.Name == name }) {
		return err
	}

	err = c.Cfg.Consensus.Remove(ctx, name, version)
	if errors.Is(err, consensus.ErrMembersChanged) && !c.NodeIsVoter(name) {
		return nil // the leader removes the members that have no vote
	}
	return err
}

// removePods returns the operations that remove the Pods of a removed node.
func (c *ClusterHandler) removePods(node string) (ops []*logv1.Op) {
	for _, row := range c.Cfg.Consensus.Store().List(object.KindPod, "", object.NodeIndex(node)) {
		pod, err := object.Decode[corev1.Pod](row)
		if err == nil && core.Exclusive(pod.Annotations) {
			continue // the leader waits for the Pod's lease to expire
		}
		ops = append(ops, object.Remove(row, c.Cfg.Now()))
	}
	return ops
}

// fewNodesWarning returns a warning if too few nodes remain to tolerate a failure, and ""
// otherwise.
func (c *ClusterHandler) fewNodesWarning() string {
	const minNodes = 3
	remaining := 0
	for _, row := range c.Cfg.Consensus.Store().List(object.KindNode, "", "") {
		if node, err := object.Decode[corev1.Node](row); err == nil && core.NodeStatus(node) != "Lost" {
			remaining++
		}
	}
	if remaining >= minNodes {
		return ""
	}
	return "\nonly " + backend.Plural(remaining, "node") + " left; the cluster cannot tolerate a voter failure until it has three nodes again"
}

// removeLeaderError explains how to remove the node that is the leader. If that node is the only
// voter, another node must take over first, or the cluster could no longer commit changes.
func (c *ClusterHandler) removeLeaderError(name string, otherVoters bool) error {
	hint := "stop its agent first, so that another node becomes the leader"
	text := "node %s is the leader; nothing was changed"
	switch nodes := len(c.Cfg.Consensus.Store().List(object.KindNode, "", "")); {
	case otherVoters:
	case nodes > 1:
		text = "node %s is the only voter, and the cluster cannot run without it; nothing was changed"
		hint = `run "skein label node ` + name + " " + object.LabelVoter + `=never --overwrite" to make another node the voter, then try again`
	default:
		text = "node %s is the only node in the cluster; nothing was changed"
		hint = `to delete the cluster, run "skeind cleanup --yes" on the node`
	}
	return backend.Errorf(connect.CodeFailedPrecondition, backend.ExitUnsafe, hint, text, name)
}

func (c *ClusterHandler) checkRemovable(node *corev1.Node, force bool) error {
	name := node.Name
	members, _, err := c.Cfg.Consensus.Members()
	if err != nil {
		return err
	}
	if name == c.Cfg.Name {
		return c.removeLeaderError(name, slices.ContainsFunc(members, func(m consensus.Member) bool { return m.Voter && m.Name != name }))
	}
	health := c.Cfg.Peers.Health()
	voters := 0
	alive := 0
	for _, m := range members {
		if !m.Voter || m.Name == name {
			continue
		}
		voters++
		if m.Name == c.Cfg.Name || health[m.Name].State == "alive" && !c.Diagnoser.Unresponsive(m.Name) {
			alive++
		}
	}
	if c.NodeIsVoter(name) && alive <= voters/2 {
		return backend.Errorf(connect.CodeFailedPrecondition, backend.ExitUnsafe, `bring the other voters back online first; run "skein status" to see which are down`,
			"without node %s only %d of %d voters would be reachable, which is not a quorum; nothing was changed", name, alive, voters)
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

package maintenance

import (
	"context"
	"maps"
	"slices"

	"connectrpc.com/connect/v2"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/leader/maintenance"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/store"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// ReplaceMirrorProcesses starts to replace the mirror processes whose version is not their agent's.
// The response has no operation if there are none.
func (s *Server) ReplaceMirrorProcesses(ctx context.Context, req *skeinv1.ReplaceMirrorProcessesRequest) (*skeinv1.OperationResponse, error) {
	timeout, err := duration("the timeout", req.GetTimeoutSeconds())
	if err != nil {
		return nil, err
	}

	spec := cluster.OperationSpec{ID: req.GetId(), Type: cluster.OperationReplacement, Timeout: timeout}
	return s.start(ctx, &spec, store.Options{DryRun: req.GetDryRun()}, func(p *plan) error {
		if err := s.checkReplaceable(p); err != nil {
			return err
		}

		upToDate := func(name string) bool { return p.Nodes[name].Report.GetOldMirrorProcess() == "" }
		names := slices.DeleteFunc(p.Names(), upToDate)
		// A replacement that has stopped after its last node remains a problem until another succeeds.
		retry := p.last != nil && p.last.Spec.Type == spec.Type && p.last.Status.Phase == cluster.PhaseStopped
		if len(names) == 0 && !retry {
			return nil
		}

		p.op = maintenance.NewOperation(spec, names, p.Observation)
		return s.describeReplacement(p)
	})
}

// checkReplaceable returns an error unless all nodes support a replacement and have reported their
// mirror processes. Clients retry the errors that pass within seconds, as they do after an upgrade.
func (s *Server) checkReplaceable(p *plan) error {
	for _, name := range p.Names() {
		if p.Nodes[name].Report.GetMirrorProcessUnknown() {
			return notYet("node " + name + " is connecting to its mirror process")
		}
	}

	return nil
}

func notYet(reason string) error {
	return backend.Errorf(connect.CodeUnavailable, backend.ExitFailed, "run the command again", "%s; nothing was changed", reason)
}

// describeReplacement adds the old versions, the Pods and the present obstacles to a plan.
func (s *Server) describeReplacement(p *plan) error {
	if err := s.observeReplacement(p.op, p.Observation); err != nil {
		return err
	}

	if p.Volumes != "" {
		p.warn("%s; the replacement waits for that", p.Volumes)
	}
	for i := range p.op.Status.Nodes {
		n := &p.op.Status.Nodes[i]
		node := p.Nodes[n.Name]
		n.From = node.Report.GetOldMirrorProcess()
		n.Pods = slices.Sorted(maps.Keys(node.MirrorUsers))
		if node.Budget != "" {
			p.warn("%s; the replacement waits until it does", node.Budget)
		}

		pods, err := s.mirrorUsers(n.Name)
		if err != nil {
			return err
		}
		for _, pod := range pods {
			if pod.Spec.RestartPolicy == corev1.RestartPolicyNever {
				p.warn("pod %s/%s has the restart policy Never, so it fails instead of restarting", pod.Namespace, pod.Name)
			}
		}
	}
	return nil
}

// observeReplacement adds to an observation what only a replacement needs.
func (s *Server) observeReplacement(op *cluster.Operation, o *maintenance.Observation) error {
	o.Volumes = s.mirrorBlocker()

	for _, progress := range op.Status.Nodes {
		node, member := o.Nodes[progress.Name]
		if !member || progress.State != cluster.NodePending && progress.State != cluster.NodeInstructed {
			continue
		}

		pods, err := s.mirrorUsers(progress.Name)
		if err != nil {
			return err
		}
		node.MirrorUsers = map[string]bool{}
		for _, p := range pods {
			node.MirrorUsers[p.Namespace+"/"+p.Name] = core.PodReady(p)
		}
		node.Budget, err = s.budgetBlocker(progress.Name, pods)
		if err != nil {
			return err
		}
		o.Nodes[progress.Name] = node
	}
	return nil
}

// mirrorUsers returns the Pods that restart with a node's mirror process.
func (s *Server) mirrorUsers(node string) ([]*corev1.Pod, error) {
	mirrored := func(v core.PodVolume) bool { return v.Mirrored }
	unaffected := func(p *corev1.Pod) bool {
		return core.PodFinished(p) || p.DeletionTimestamp != nil || !core.PodVolumesOf(p.Annotations).Any(mirrored)
	}

	pods, err := s.Pods("", object.NodeIndex(node), nil)
	return slices.DeleteFunc(pods, unaffected), err
}

// mirrorBlocker describes a mirrored volume that must not lose a copy now, or returns "". A volume
// without a mirror does not count, because waiting would not help.
func (s *Server) mirrorBlocker() string {
	for _, row := range s.Cfg.Consensus.Store().List(object.KindPersistentVolumeClaim, "", "") {
		v := s.VolumeOf(row.Key.Namespace, row.Key.Name)
		if v == nil {
			continue
		}

		subject := "persistentvolumeclaim " + row.Key.Namespace + "/" + row.Key.Name
		switch recorded := s.VolumeState(v); {
		case recorded.Mirror == nil:
			continue
		case recorded.Move != nil:
			return subject + " is being moved or converted"
		case recorded.Mirror.Revert != nil:
			return subject + " is being reverted"
		}

		m := s.MirrorOf(v)
		if m == nil || storage.OwnershipOf(v).New {
			continue
		}
		if blocker := staleMirror(subject, m); blocker != "" {
			return blocker
		}
		if !m.Serving {
			return subject + " is not available on node " + storage.VolumeNode(v)
		}
	}
	return ""
}

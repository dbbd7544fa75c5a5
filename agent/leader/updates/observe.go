package updates

import (
	"cmp"
	"fmt"
	"runtime"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/updates/plan"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
	"github.com/skein-dev/skein/internal/project/autoupdate"
)

// A project is the input of one step, and a working copy of the stored state.
type project struct {
	plan.Input
	enabled bool // it has a policy, and is no preview
	policy  *state.Row
	users   map[string][]*corev1.PodSpec // by reference
	state   *release.Updates
	version uint64 // of state's row

	labelsApplied bool // see autoupdate.Policy
	trial         autoupdate.Trial
}

// image returns the Image of a familiar reference, or nil.
func (p *project) image(reference string) *plan.Image {
	for i := range p.Images {
		if p.Images[i].Reference == reference {
			return &p.Images[i]
		}
	}
	return nil
}

func (c *Controller) observe(namespace string) (*project, error) {
	rows := c.term.Store
	stored, err := c.load(namespace)
	if err != nil {
		return nil, err
	}
	p := &project{Input: plan.Input{Now: c.now()}, state: stored, version: object.Version(stored), users: map[string][]*corev1.PodSpec{}}

	policy, hasPolicy := rows.Get(state.Key{Kind: object.KindConfigMap, Namespace: namespace, Name: autoupdate.ObjectName})
	preview, _, err := object.ProjectCopyOf(rows, namespace)
	if err != nil || !hasPolicy || preview != nil || c.term.Cache.IsTerminating(namespace) {
		return p, err
	}
	docker, err := object.DockerProjectOf(rows, namespace)
	isReturned := docker != nil && docker.Phase == dockerproject.Returned
	if err != nil || isReturned {
		return p, err
	}

	p.enabled = true
	p.policy = policy
	if err := p.readPolicy(); err != nil {
		p.Images = nil
		p.Invalid = err.Error()
	}

	origin, _, err := object.OriginOf(rows)
	if err != nil {
		return nil, err
	}
	p.Paused = slices.Contains(origin.PausedUpdates, namespace)

	if err := c.observeReleased(p); err != nil {
		return nil, err
	}
	if err := c.observeNodes(p); err != nil {
		return nil, err
	}
	p.Maintenance, err = c.maintenance(namespace)
	return p, err
}

func (p *project) readPolicy() error {
	config, err := object.Decode[corev1.ConfigMap](p.policy)
	if err != nil {
		return err
	}
	policy, err := autoupdate.ParsePolicy(config.Data[autoupdate.PolicyKey])
	if err != nil {
		return err
	}

	p.labelsApplied = policy.LabelsApplied
	p.trial = policy.Trial
	for _, rule := range policy.Rules {
		if err := podspec.ValidImage(rule.Reference); err != nil {
			return fmt.Errorf("image %.80q: %w", rule.Reference, err)
		}
		window, err := cluster.ParseWindow(rule.Window)
		if err != nil {
			return fmt.Errorf("update window of %s: %w", rule.Reference, err)
		}

		rule.Reference = podspec.FamiliarImage(rule.Reference)
		for i, service := range rule.Services {
			rule.Services[i] = plan.Clean(service)
		}
		if p.image(rule.Reference) == nil {
			p.Images = append(p.Images, plan.Image{Rule: rule, Hours: window})
		}
	}
	return nil
}

// observeReleased reads the History, and the workloads as they were at that version of it.
func (c *Controller) observeReleased(p *project) (err error) {
	key := object.ProjectHistoryKey(p.state.Namespace)
	for {
		p.History, err = object.ReadHistory(c.term.Store, key)
		if err != nil {
			return err
		}
		rows := c.workloadRows(key.Namespace)
		if row, ok := c.term.Store.Get(key); !ok || row.Version == object.Version(p.History) {
			return c.observeWorkloads(p, rows)
		}
	}
}

func (c *Controller) observeNodes(p *project) error {
	p.Architectures = c.architectures()
	if p.state.Current == nil || p.History.Trial.Active() {
		return nil // only the result of an update depends on the rest
	}

	p.Pulled = map[string]bool{}
	for _, row := range c.term.Store.List(object.KindNode, "", "") {
		node, err := object.Decode[corev1.Node](row)
		if err != nil {
			return err
		}

		for _, condition := range node.Status.Conditions {
			if condition.Type == corev1.NodeReady && condition.LastTransitionTime.After(p.NodesChanged) {
				p.NodesChanged = condition.LastTransitionTime.Time
			}
		}
		for _, image := range node.Status.Images {
			for _, name := range image.Names {
				p.Pulled[name] = true
			}
		}
	}
	return nil
}

// architectures returns those of the nodes. A node without the label counts as one like the leader.
func (c *Controller) architectures() (names []string) {
	c.term.Cache.Lock()
	defer c.term.Cache.Unlock()
	for _, node := range c.term.Cache.Nodes {
		names = append(names, cmp.Or(node.Place.Labels[corev1.LabelArchStable], runtime.GOARCH))
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// maintenance names the work for which a project's update must wait, or returns "". The project's
// users can read the result, so it names no other project.
func (c *Controller) maintenance(namespace string) (string, error) {
	docker, err := object.DockerProjectOf(c.term.Store, namespace)
	if err != nil {
		return "", err
	}
	if docker != nil && docker.Phase != dockerproject.Moved {
		return docker.Move(), nil
	}

	operation, _, err := object.CurrentOperation(c.term.Store)
	switch {
	case err != nil:
		return "", err
	case operation.Active():
		return "the " + operation.Title(), nil
	case c.isDraining():
		return "the drain of a node", nil
	}

	busy, err := c.isUpdatingOther(namespace)
	if err != nil || !busy {
		return "", err
	}
	return fmt.Sprintf("the update of another project, for up to %.0f minutes", maxTurn.Minutes()), nil
}

// maxTurn is how long the update or the trial of one project delays the updates of the others.
const maxTurn = 15 * time.Minute

// isUpdatingOther reports whether another project has begun an update or a trial within maxTurn, which
// has not ended and is not stuck.
func (c *Controller) isUpdatingOther(namespace string) (bool, error) {
	began := map[string]time.Time{}
	for _, row := range c.term.Store.List(release.KindUpdates, "", "") {
		other, err := object.Decode[release.Updates](row)
		if err != nil {
			return false, err
		}
		if other.Current != nil {
			began[other.Namespace] = other.Current.Started
		}
	}
	for _, row := range c.term.Store.List(release.KindHistory, "", release.IndexTrial) {
		h, err := object.Decode[release.History](row)
		if err != nil {
			return false, err
		}
		if h.Trial.Active() && !h.Trial.IsStuck() {
			began[h.Namespace] = h.Trial.Since
		} else {
			delete(began, h.Namespace)
		}
	}

	for project, since := range began {
		if project != namespace && c.term.Now().Sub(since).Abs() < maxTurn {
			return true, nil
		}
	}
	return false, nil
}

// isDraining reports whether a running node still has Pods that must leave it.
func (c *Controller) isDraining() bool {
	c.term.Cache.Lock()
	defer c.term.Cache.Unlock()
	for name, node := range c.term.Cache.Nodes {
		if node.Drain.Leaving == nil || !node.Place.Ready {
			continue
		}
		for _, pod := range c.term.Cache.ByNode[name] {
			if pod.Evicted != "" && !pod.Finished() {
				return true
			}
		}
	}
	return false
}

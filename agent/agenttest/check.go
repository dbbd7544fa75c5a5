package agenttest

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/runtime/container"
)

// readyNodes returns the names of the nodes whose Ready condition is true.
func (c *Cluster) readyNodes() []string {
	store := c.stores.latest()
	if store == nil {
		return nil
	}
	var out []string
	for _, n := range decoded[corev1.Node](store, object.KindNode) {
		if core.NodeCondition(n, corev1.NodeReady).Status == corev1.ConditionTrue {
			out = append(out, n.Name)
		}
	}
	return out
}

// running returns the machine's running containers. If Pod UIDs are given, it returns only the
// containers of those Pods.
func (m *Machine) running(pods ...string) []container.Status {
	all, err := m.driver.List(m.cluster.t.Context(), pods...)
	if err != nil {
		return nil
	}
	return slices.DeleteFunc(all, func(s container.Status) bool { return s.State != container.Running })
}

// podByUID returns the Pod with the given UID, or nil.
func podByUID(store *state.Store, uid string) *corev1.Pod {
	for _, row := range store.List(object.KindPod, "", "") {
		if row.UID != uid {
			continue
		}
		if p, err := read[corev1.Pod](row); err == nil {
			return p
		}
	}
	return nil
}

// checkStopAllowed checks that a running container is stopped only if its Pod is deleted or has
// finished. Losing the leader or having a stale cache must not stop a container.
func (c *Cluster) checkStopAllowed(m *Machine, id container.ID) {
	if !slices.ContainsFunc(m.running(id.Pod), func(s container.Status) bool {
		return s.ID.Pod == id.Pod && (id.Name == "" || s.ID == id)
	}) {
		return
	}
	store := c.stores.latest()
	if p := podByUID(store, id.Pod); p != nil {
		terminated := p.DeletionTimestamp != nil || p.Status.Phase == corev1.PodFailed || p.Status.Phase == corev1.PodSucceeded
		// A Pod with a lease may be stopped because the lease has expired.
		if !terminated && !core.Leased(p.Annotations) && p.Spec.NodeName == m.Name {
			c.fail("%s stopped container %s of Pod %s, which was not deleted", m.Name, id, p.Name)
		}
	}
}

// checkGracePeriod checks that a container gets its Pod's full grace period, regardless of the
// clock of the node that deleted the Pod. A retry may use a shorter period.
func (c *Cluster) checkGracePeriod(proc *process, id container.ID, grace time.Duration) {
	proc.mu.Lock()
	isRetry := proc.stopped[id]
	if proc.stopped == nil {
		proc.stopped = map[container.ID]bool{}
	}
	proc.stopped[id] = true
	proc.mu.Unlock()
	c.mu.Lock()
	onStop := c.onStop
	c.mu.Unlock()
	if onStop != nil && !isRetry {
		onStop(id)
	}
	store := c.stores.latest()
	if p := podByUID(store, id.Pod); p != nil {
		// A Pod that has finished or whose lease has expired gets no grace period.
		hasGrace := p.Status.Phase != corev1.PodFailed && p.Status.Phase != corev1.PodSucceeded && !core.Leased(p.Annotations)
		if s := p.DeletionGracePeriodSeconds; hasGrace && !isRetry && s != nil && grace < time.Duration(*s-1)*time.Second {
			c.fail("%s gave container %s of Pod %s a grace period of %s, want %ds (resource version %s, store index %d)", proc.machine.Name, id, p.Name, grace, *s, p.ResourceVersion, store.Index())
		}
	}
}

// A check verifies an invariant that must hold at all times, even during faults.
type check func(c *Cluster)

// checks run after every step.
var checks = []check{oneNodePerPod, atMostOneExclusive, initContainersRunFirst, oneLeaderPerTerm, voterChangesKeepQuorum, oneActivePodPerSlot, antiAffinityHolds, badVersionsAreNotHealthy}

func (c *Cluster) run(checks []check) {
	for _, check := range checks {
		check(c)
	}
}

// oneNodePerPod checks that the containers of each Pod run on a single node.
func oneNodePerPod(c *Cluster) {
	podNodes := map[string]string{}
	for _, m := range c.machines {
		for _, s := range m.running() {
			if other, ok := podNodes[s.ID.Pod]; ok && other != m.Name {
				c.fail("Pod %s is running on both %s and %s", s.ID.Pod, other, m.Name)
			}
			podNodes[s.ID.Pod] = m.Name
		}
	}
}

// atMostOneExclusive checks that at most one Pod of the exclusive Deployment is active.
func atMostOneExclusive(c *Cluster) {
	var active []string
	for _, m := range c.machines {
		for _, s := range m.running() {
			spec, ok := m.driver.Spec(s.ID)
			if ok && strings.HasPrefix(spec.Sandbox.Name, exclusiveName) && !m.driver.Frozen(s.ID.Pod) {
				active = append(active, spec.Sandbox.Name+" on "+m.Name)
			}
		}
	}
	if len(active) > 1 {
		c.fail("more than one exclusive Pod is active: %v", active)
	}
}

// initContainersRunFirst checks that a main container runs only if its init container has succeeded
// on the same node since the last reboot.
func initContainersRunFirst(c *Cluster) {
	for _, m := range c.machines {
		prepared := map[string]bool{}
		all, _ := m.driver.List(c.t.Context())
		for _, s := range all {
			if s.ID.Name == "prepare" && s.State == container.Exited && s.ExitCode == 0 && !s.Stale {
				prepared[s.ID.Pod] = true
			}
		}
		for _, s := range all {
			spec, _ := m.driver.Spec(s.ID)
			if s.State == container.Running && s.ID.Name == "main" && strings.HasPrefix(spec.Sandbox.Name, staged+"-") && !prepared[s.ID.Pod] {
				c.fail("%s is running on %s, but its init container has not succeeded", spec.Sandbox.Name, m.Name)
			}
		}
	}
}

// noNodeLost checks that no node is marked lost. Use it only while all nodes are healthy.
func noNodeLost(c *Cluster) {
	for _, n := range decoded[corev1.Node](c.stores.latest(), object.KindNode) {
		if core.NodeCondition(n, corev1.NodeReady).Reason == object.ReasonNodeLost {
			c.fail("healthy node %s is marked lost", n.Name)
		}
	}
}

// noNodeSuspect returns a check that no node becomes suspect from now on. It inspects the leaders'
// logs, because a suspicion may be cleared between two checks.
func (c *Cluster) noNodeSuspect() check {
	before := c.trace.suspicions()
	return func(c *Cluster) {
		if c.trace.suspicions() > before {
			c.fail("a healthy node became suspect")
		}
	}
}

// maxWriteRate is the maximum number of Raft log entries per second. Users and faults normally
// cause a few hundred per second.
const maxWriteRate = 400

// writeRateBounded returns a check that no component writes to the Raft log in a loop.
func writeRateBounded() check {
	at := time.Now()
	var index uint64
	return func(c *Cluster) {
		now := c.stores.latest().Index()
		if index == 0 {
			at = time.Now()
			index = now
		}
		if elapsed := time.Since(at); elapsed >= time.Second {
			c.peakWriteRate = max(c.peakWriteRate, float64(now-index)/elapsed.Seconds())
			if c.peakWriteRate > maxWriteRate {
				c.fail("the Raft log grew by %d entries in %s: a component is writing in a loop", now-index, elapsed)
			}
			at = time.Now()
			index = now
		}
	}
}

// oneLeaderPerTerm checks that at most one agent is elected in each term.
func oneLeaderPerTerm(c *Cluster) {
	if term, leaders := c.trace.duplicateLeaders(); len(leaders) > 0 {
		c.fail("%s were elected in the same term, %d", strings.Join(leaders, " and "), term)
	}
}

// voterChangesKeepQuorum checks that a membership change leaves a healthy majority of voters if
// there was one before.
func voterChangesKeepQuorum(c *Cluster) {
	m := c.leader()
	if m == nil {
		return
	}
	members, index, err := m.proc.current().Consensus().Members()
	if err != nil || index <= c.membersAt {
		return
	}
	voters, healthy := c.voters(members)
	if c.hadQuorum && 2*healthy <= voters && c.lastHealthy == c.healthyNodes() {
		c.fail("the membership change at index %d leaves only %d of %d voters healthy", index, healthy, voters)
	}
	c.membersAt = index
	c.hadQuorum = 2*healthy > voters
	c.lastHealthy = c.healthyNodes()
}

func (c *Cluster) voters(members []consensus.Member) (voters, healthy int) {
	for _, member := range members {
		if !member.Voter {
			continue
		}
		voters++
		for _, m := range c.machines {
			if m.Name == member.Name && m.proc != nil && !m.paused {
				healthy++
			}
		}
	}
	return voters, healthy
}

// healthyNodes returns the space-separated names of the nodes whose agents are running and not
// paused.
func (c *Cluster) healthyNodes() string {
	var names []string
	for _, m := range c.machines {
		if m.proc != nil && !m.paused {
			names = append(names, m.Name)
		}
	}
	return strings.Join(names, " ")
}

// settled returns "" if the cluster is in the state that it must reach after all faults have ended.
// Otherwise it describes the first difference.
func (c *Cluster) settled() string {
	m := c.leader()
	if m == nil {
		return "there is no leader"
	}
	if n := len(c.readyNodes()); n != len(c.machines) {
		return fmt.Sprintf("%d of %d nodes are ready: %v", n, len(c.machines), c.readyNodes())
	}
	members, _, err := m.proc.current().Consensus().Members()
	if err != nil {
		return err.Error()
	}
	voters, _ := c.voters(members)
	if want := desiredVoters(len(c.machines)); voters != want {
		return fmt.Sprintf("got %d voters, want %d", voters, want)
	}
	for _, m := range c.machines {
		if reason := c.knowsLeader(m); reason != "" {
			return m.Name + ": " + reason
		}
	}
	store := m.proc.current().Consensus().Store()
	if reason := volumesSettled(store); reason != "" {
		return reason
	}
	return c.podsSettled(store)
}

func desiredVoters(machines int) int {
	switch {
	case machines < 3:
		return 1
	case machines < 7:
		return 3
	}
	return 5
}

// podsSettled compares the running containers with the desired state.
func (c *Cluster) podsSettled(store *state.Store) string {
	runs := map[string]string{} // Pod UID to node name
	for _, m := range c.machines {
		for _, s := range m.running() {
			runs[s.ID.Pod] = m.Name
		}
	}
	counts := map[string]int{}
	for _, p := range decoded[corev1.Pod](store, object.KindPod) {
		at, running := runs[string(p.UID)]
		if isIdle(p) && p.DeletionTimestamp == nil && !running {
			continue
		}
		switch {
		case p.DeletionTimestamp != nil:
			return fmt.Sprintf("Pod %s is still terminating on %s; running: %t; deletion timestamp: %s", p.Name, p.Spec.NodeName, running, p.DeletionTimestamp)
		case !running:
			return fmt.Sprintf("Pod %s is %s on %s, but has no running container", p.Name, p.Status.Phase, p.Spec.NodeName)
		case at != p.Spec.NodeName:
			return fmt.Sprintf("Pod %s is running on %s, want %s", p.Name, at, p.Spec.NodeName)
		case p.Status.Phase != corev1.PodRunning:
			return fmt.Sprintf("Pod %s is running, but its phase is %s", p.Name, p.Status.Phase)
		}
		delete(runs, string(p.UID))
		counts[p.Labels["app"]]++
	}
	for uid := range maps.Keys(runs) {
		return fmt.Sprintf("Pod %s is running on %s, but is not in the store", uid, runs[uid])
	}
	deployments := decoded[appsv1.Deployment](store, object.KindDeployment)
	if reason := c.crowdSettled(deployments, counts); reason != "" {
		return reason
	}
	for _, d := range deployments {
		want := *d.Spec.Replicas
		if d.Name == crowded || d.Name == urgent {
			want = int32(counts[d.Name])
		}
		if d.Namespace == limited {
			want = min(want, podQuota)
		}
		if counts[d.Name] != int(want) {
			return fmt.Sprintf("Deployment %s has %d of %d Pods", d.Name, counts[d.Name], want)
		}
		if d.Status.ReadyReplicas != want {
			return fmt.Sprintf("Deployment %s reports %d of %d Pods ready", d.Name, d.Status.ReadyReplicas, want)
		}
	}
	if reason := c.batchSettled(store, counts); reason != "" {
		return reason
	}
	return statefulSettled(store, counts)
}

// watchSettled compares the state built from watch events with the store.
func (c *Cluster) watchSettled(w *watchState) string {
	m := c.leader()
	if m == nil {
		return "there is no leader"
	}
	got, synced := w.snapshot()
	if !synced {
		return "the watch is still sending its initial snapshot"
	}
	want := map[string]uint64{}
	for _, row := range m.proc.current().Consensus().Store().List(object.KindDeployment, object.DefaultNamespace, "") {
		want[row.Key.Namespace+"/"+row.Key.Name] = row.Version
	}
	if !maps.Equal(want, got) {
		return fmt.Sprintf("the watcher has versions %v, but the store has %v", got, want)
	}
	return ""
}

// storesAgree checks that the stores of all voters are equal once they are at the same index.
func (c *Cluster) storesAgree() string {
	lead := c.leader()
	if lead == nil {
		return "there is no leader"
	}
	members, _, err := lead.proc.current().Consensus().Members()
	if err != nil {
		return err.Error()
	}
	var first []*state.Row
	from := ""
	var at uint64
	for _, m := range c.machines {
		if m.proc == nil || m.proc.current() == nil || !slices.Contains(members, consensus.Member{Name: m.Name, Voter: true}) {
			continue
		}
		var rows []*state.Row
		var index uint64
		m.proc.current().Consensus().Store().Read(func(v state.View) {
			rows = v.List(state.AllKinds, "", "")
			index = v.Index()
		})
		switch {
		case from == "":
			first = rows
			from = m.Name
			at = index
		case index != at:
			return fmt.Sprintf("%s is at index %d, but %s is at index %d", from, at, m.Name, index)
		case !slices.EqualFunc(first, rows, sameRow):
			c.fail("the stores of %s and %s differ at index %d", from, m.Name, index)
		}
	}
	return ""
}

func sameRow(a, b *state.Row) bool {
	return a.Key == b.Key && a.Version == b.Version && a.UID == b.UID && bytes.Equal(a.Body, b.Body)
}

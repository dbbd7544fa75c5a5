package diagnose

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage/backup"
	"github.com/skein-dev/skein/internal/network/route"
	"github.com/skein-dev/skein/internal/network/routestats"
)

// detectionTime is how long before the recorded start of a problem its requests may have failed.
const detectionTime = 20 * time.Second

// DescribeIncidents sets the fields with which notifications combine the problems of an Overview, and
// report their effect on the projects.
func (dg *Diagnoser) DescribeIncidents(o *Overview) error {
	for _, problems := range [][]Problem{o.Problems, o.EarlyProblems} {
		for i := range problems {
			p := &problems[i]
			p.Outage = interruptsService(p)
			p.Group = dg.groupOf(p)
		}
	}

	traffic := o.trafficByProject()
	for i := range o.Problems {
		if p := &o.Problems[i]; p.Outage && p.Group != "" && p.Cause == "" {
			text := "project " + p.Namespace + " is disrupted" + traffic[p.Namespace].describe(p.Since, dg.Cfg.Now())
			p.Impacts = []cluster.Impact{{Project: p.Namespace, Text: text, Ongoing: true}}
		}
	}

	failures, err := dg.nodeFailures(o)
	if err != nil {
		return err
	}
	for _, problems := range [][]Problem{o.Problems, o.Notices} {
		for i := range problems {
			p := &problems[i]
			if f := failures[p.failedNode()]; f != nil {
				p.Impacts = f.impacts(traffic, dg.Cfg.Now())
				if len(traffic) > 0 {
					p.Advice = "any requests sent to node " + p.failedNode() + " while it was down got no answer, and are not counted"
				}
			}
		}
	}
	return nil
}

// interruptsService reports whether a problem affects the clients of a workload or a site.
func interruptsService(p *Problem) bool {
	topic, _, _ := strings.Cut(p.topic, "/")
	return !p.Final && slices.Contains([]string{"unavailable", "listening", "errors", "requests", "backend", topicSymptoms}, topic)
}

// groupOf returns the same name for the problems that probably are one incident if they begin
// together, or "".
func (dg *Diagnoser) groupOf(p *Problem) string {
	switch {
	case p.key.Kind == object.KindNode && p.topic != core.TopicNodeDown:
		return p.Object
	case p.key.Kind == cluster.KindBackupSchedule, p.topic == string(backup.BackedUp):
		return "backups"
	case strings.HasPrefix(p.topic, topicUpdateCheck):
		return "update-checks"
	case p.Final && p.topic == "data", p.Final && p.topic == "rollout":
		return p.Namespace + "/release"
	case p.isOfSchedule() || !dg.isOutage(p):
		return ""
	case p.Final:
		return p.Namespace + "/release"
	}
	return p.Namespace + "/outage"
}

// isOfSchedule reports whether the object of a problem is a scheduled task, which serves no visitors.
func (p *Problem) isOfSchedule() bool {
	kind := object.KindsByName[p.key.Kind]
	return kind != nil && kind.Runs != nil
}

// failedNode returns the node whose failure a problem or a notice reports, or "".
func (p *Problem) failedNode() string {
	if p.key.Kind == object.KindNode && p.topic == core.TopicNodeDown {
		return p.key.Name
	}
	return p.failedOverFrom
}

// A nodeFailure holds the effects of one node's failure.
type nodeFailure struct {
	since    time.Time
	projects map[string]*disruption // by namespace
}

// A disruption is what the failure of a node has done to one project.
type disruption struct {
	down       []string      // workloads that lack Pods
	moved      []string      // workloads whose Pods serve again
	took       time.Duration // until the last of those served; 0 if unknown
	failedOver bool
}

func (f *nodeFailure) project(namespace string) *disruption {
	if f.projects[namespace] == nil {
		f.projects[namespace] = &disruption{}
	}
	return f.projects[namespace]
}

// nodeFailures returns the nodes that are down, and those from which volumes have recently failed over.
func (dg *Diagnoser) nodeFailures(o *Overview) (map[string]*nodeFailure, error) {
	failures := map[string]*nodeFailure{}
	byID := map[string]*nodeFailure{}
	for _, p := range slices.Concat(o.Problems, o.Notices, o.EarlyNotices) {
		node := p.failedNode()
		if node == "" {
			continue
		}
		if failures[node] == nil {
			failures[node] = &nodeFailure{since: cmp.Or(p.Since, dg.Cfg.Now()), projects: map[string]*disruption{}}
			byID[nodeDownID(node)] = failures[node]
		}

		if f := failures[node]; p.failedOverFrom != "" && f.includes(p.Since) {
			f.project(p.Namespace).failedOver = true
			for _, pod := range p.pods {
				f.addPod(pod)
			}
		}
	}
	if len(failures) == 0 {
		return failures, nil
	}

	for _, p := range o.Problems {
		if f := byID[p.Cause]; f != nil && p.topic == "unavailable" {
			d := f.project(p.Namespace)
			d.down = append(d.down, p.key.Name)
		}
	}
	return failures, dg.addReplacements(failures)
}

// includes reports whether an event is recent enough to follow from the failure.
func (f *nodeFailure) includes(at time.Time) bool { return f.since.Sub(at) <= detectionTime }

// addReplacements adds the Pods that have replaced those of the failed nodes.
func (dg *Diagnoser) addReplacements(failures map[string]*nodeFailure) error {
	for _, row := range dg.Cfg.Consensus.Store().List(object.KindPod, "", "") {
		pod, err := object.Shared[corev1.Pod](row)
		if err != nil {
			return err
		}

		if replaced := object.Replaces(pod); replaced != nil && failures[replaced.Node] != nil {
			failures[replaced.Node].addPod(pod)
		}
	}
	return nil
}

func (f *nodeFailure) addPod(pod *corev1.Pod) {
	if pod.DeletionTimestamp != nil || core.PodFinished(pod) || !f.includes(pod.CreationTimestamp.Time) {
		return
	}

	name := pod.Name
	if owner := metav1.GetControllerOf(pod); owner != nil {
		name = owner.Name
	}
	name = cmp.Or(pod.Labels[release.LabelService], name)

	d := f.project(pod.Namespace)
	since, serving := servingSince(pod)
	if !serving {
		d.down = append(d.down, name)
		return
	}
	d.moved = append(d.moved, name)
	d.took = max(d.took, since.Add(time.Second).Sub(f.since.Truncate(time.Second))) // conditions record no fractions
}

// impacts describes the projects, first those that have not recovered.
func (f *nodeFailure) impacts(traffic map[string]siteTraffic, now time.Time) []cluster.Impact {
	var ongoing, recovered []cluster.Impact
	for _, name := range slices.Sorted(maps.Keys(f.projects)) {
		d := f.projects[name]
		impact := cluster.Impact{Project: name, Text: "project " + name + " " + d.String() + traffic[name].describe(f.since, now), Ongoing: len(d.down) > 0}
		if impact.Ongoing {
			ongoing = append(ongoing, impact)
		} else {
			recovered = append(recovered, impact)
		}
	}
	return append(ongoing, recovered...)
}

// String completes a sentence about the project.
func (d *disruption) String() string {
	switch {
	case len(d.down) > 0:
		return "is disrupted: Pods of " + listDistinct(d.down) + " are not ready"
	case len(d.moved) == 0:
		return "has volumes that failed over"
	}

	text := "recovered within " + FormatDuration(d.took) + " of the detection: " + listDistinct(d.moved) + " restarted"
	if d.failedOver {
		text += " after a failover"
	}
	return text
}

func listDistinct(names []string) string {
	return listNames(slices.Compact(slices.Sorted(slices.Values(names))))
}

// siteTraffic is the sum of the requests for a project on the routers that respond.
type siteTraffic struct {
	hosts   []string
	history routestats.History
}

func (o *Overview) trafficByProject() map[string]siteTraffic {
	all := map[string]siteTraffic{}
	ids, histories := o.routers.histories()
	for _, id := range ids {
		t := all[id.backend.Namespace]
		t.hosts = append(t.hosts, route.HostText(id.host))
		t.history = t.history.Plus(histories[id])
		all[id.backend.Namespace] = t
	}
	return all
}

// describe returns a clause about what the visitors have seen since a time, which is zero if unknown.
// It returns "" for a project without a site.
func (t siteTraffic) describe(since, now time.Time) string {
	if len(t.hosts) == 0 {
		return ""
	}

	period := min(now.Sub(since.Add(-detectionTime)), routestats.HistorySteps*routestats.HistoryStep).Round(routestats.HistoryStep)
	var requests, failures int
	for age := range int(period / routestats.HistoryStep) {
		all, failed := t.history.At(age)
		requests += all
		failures += failed
	}

	prefix := "; in the " + FormatDuration(period) + " until " + now.UTC().Format(time.TimeOnly) + " UTC, "
	hosts := listDistinct(t.hosts)
	switch {
	case requests == 0:
		return prefix + "no request for " + hosts + " was counted"
	case failures == 0:
		return fmt.Sprintf("%svisitors of %s got no error in %s", prefix, hosts, backend.Plural(requests, "request"))
	}
	return fmt.Sprintf("%svisitors of %s got an error for %d of %s", prefix, hosts, failures, backend.Plural(requests, "request"))
}

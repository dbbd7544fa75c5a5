package dashboard

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// usage is the resource usage of one or more Pods, in millicores and bytes.
type usage struct{ CPU, Memory int64 }

// A usageReport is the result of "skein top pods".
type usageReport struct {
	pods    map[string]usage // by namespace/name
	notices []string
}

// podUsage returns the usage of the Pods in the namespaces of v, or nil if it is not known yet.
func (s *server) podUsage(ctx context.Context, v *view) *usageReport {
	scopes := s.scopes(ctx, v, object.KindPod)
	return cached(v, "usage", refreshInterval, func() *usageReport {
		report := &usageReport{pods: map[string]usage{}}
		for _, ns := range scopes {
			resp, err := s.inside.Top(ctx, &skeinv1.TopRequest{Kind: "pods", Namespace: ns, AllNamespaces: ns == ""})
			if err != nil {
				report.notices = append(report.notices, s.failure(ctx, err).Message)
			}
			report.notices = append(report.notices, resp.GetNotices()...)
			for _, row := range resp.GetTable().GetRows() {
				cpu, cpuErr := resource.ParseQuantity(cell(resp.GetTable(), row, "CPU(cores)"))
				memory, memoryErr := resource.ParseQuantity(cell(resp.GetTable(), row, "MEMORY(bytes)"))
				if cpuErr == nil && memoryErr == nil {
					report.pods[row.GetKey()] = usage{cpu.MilliValue(), memory.Value()}
				}
			}
		}
		return report
	})
}

// sum returns the total usage of pods, or nil if the usage of none of them is known.
func (r *usageReport) sum(pods ...*corev1.Pod) *usage {
	if r == nil {
		return nil
	}
	var total *usage
	for _, pod := range pods {
		if u, ok := r.pods[pod.Namespace+"/"+pod.Name]; ok {
			total = cmp.Or(total, &usage{})
			total.CPU += u.CPU
			total.Memory += u.Memory
		}
	}
	return total
}

// Notices returns the reasons why the report is incomplete.
func (r *usageReport) Notices() []string {
	if r == nil {
		return nil
	}
	return r.notices
}

type podRow struct {
	Namespace, Name, Link string
	Node                  string
	Status, Why           string
	Tone                  tone
	Outdated              bool // a rollout is going to replace the Pod
	Restarts              int
	Created               time.Time
	Usage                 *usage
}

func podTone(pod *corev1.Pod) tone {
	switch severity := core.ProblemOf(pod).Severity; {
	case pod.Status.Phase == corev1.PodSucceeded, severity == core.Stopping:
		return neutral
	case core.PodReady(pod):
		return good
	case severity <= core.Starting:
		return busy
	}
	return bad
}

// podPage is the number of Pods in a table. The filter finds the others.
const podPage = 100

// A podTable lists Pods, those with problems first.
type podTable struct {
	All        []podRow
	Rows       []podRow // the first Pods that match Filter
	Matches    int
	Filter     string
	Namespaces bool // the Pods may be in different namespaces
	NodeLinks  bool // the caller may open the pages of nodes
}

func (s *server) podTable(pods []*corev1.Pod, report *usageReport, filter string) *podTable {
	t := &podTable{Filter: filter}
	silent := s.silentNodes()
	for _, pod := range pods {
		summary := core.Summarize(pod)
		row := podRow{
			Namespace: pod.Namespace, Name: pod.Name, Link: objectLink(object.KindPod, pod.Namespace, pod.Name), Node: pod.Spec.NodeName,
			Status: summary.Status, Tone: podTone(pod), Restarts: summary.Restarts, Created: pod.CreationTimestamp.Time, Usage: report.sum(pod),
		}
		if silent[row.Node] && !core.PodFinished(pod) {
			row.Status = "Unknown"
			row.Tone = warning
		} else if row.Tone == bad {
			row.Why = core.ProblemOf(pod).Message
		}
		t.All = append(t.All, row)
	}
	for _, row := range t.All {
		if strings.Contains(strings.ToLower(row.Namespace+"/"+row.Name+" "+row.Node+" "+row.Status), strings.ToLower(filter)) {
			t.Rows = append(t.Rows, row)
		}
	}
	urgency := map[tone]int{bad: 4, warning: 3, busy: 2, good: 1}
	slices.SortFunc(t.Rows, func(a, b podRow) int {
		return cmp.Or(cmp.Compare(urgency[b.Tone], urgency[a.Tone]), cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Name, b.Name))
	})
	t.Matches = len(t.Rows)
	t.Rows = t.Rows[:min(len(t.Rows), podPage)]
	return t
}

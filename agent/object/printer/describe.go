package printer

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/batch"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/quota"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/network/route"
)

// Related holds the information that a description shows in addition to the object itself: the
// object's Events, Pods and Revisions, and a Service's EndpointSlices. For a Node, Pods lists the
// Pods on that node. For a Namespace, it lists the Pods in that namespace.
type Related struct {
	Events, Pods, Revisions, Slices []*state.Row
	// Warnings describe problems with the objects that the described object depends on.
	Warnings []string
	// Copies describes the replicas of a volume, one per line.
	Copies []string
	// Users are the Pods that use a claim.
	Users []string
	// Quotas and LimitRanges are those of a described Namespace. Quotas include their usage.
	Quotas, LimitRanges []*state.Row
	// Ready counts the ready Pods of the workload that an autoscaler scales.
	Ready int32
	// Hosts describes how the router handles the hosts of an Ingress.
	Hosts []Host
}

// A Host describes how the router handles one host of an Ingress.
type Host struct {
	ingress.Host
	Site  *ingress.SiteSpec // nil if the Ingress's rules for the host are not used
	Rules []route.Rule
}

// Describe returns a human-readable description of an object. The layout is not a stable interface.
func Describe(row *state.Row, related Related, now time.Time) (string, error) {
	obj, err := object.DecodeAny(row)
	if err != nil {
		return "", err
	}
	kind := object.KindOf(obj)
	if kind.Internal {
		return "", fmt.Errorf("cannot describe a %s", kind.Singular)
	}
	d := &description{page: page{}, now: now, related: related}
	d.head(obj)
	if len(related.Warnings) > 0 {
		d.putList("Warnings", related.Warnings)
	}
	switch o := obj.(type) {
	case *corev1.Pod:
		err = d.pod(o)
	case *batchv1.Job:
		err = d.job(o)
	case *batchv1.CronJob:
		err = d.cronJob(o)
	case *object.Custom:
		err = d.custom(o, row)
	case *apiextensionsv1.CustomResourceDefinition:
		d.definition(o, row)
	default:
		err = d.otherKinds(o)
	}
	if err != nil {
		return "", err
	}
	if len(related.Copies) > 0 {
		d.putList("Copies", related.Copies)
	}
	if err := d.events(); err != nil {
		return "", err
	}
	return d.page.String(), nil
}

type description struct {
	page
	now          time.Time
	related      Related
	describedPod *corev1.Pod // the Pod being described; nil for a template
}

func (d *description) head(obj object.Object) {
	d.put("Name", obj.GetName())
	if obj.GetNamespace() != "" {
		d.put("Namespace", obj.GetNamespace())
	}
	d.put("Created", d.since(obj.GetCreationTimestamp()))
	if t := obj.GetDeletionTimestamp(); t != nil {
		d.put("Deleted", d.since(*t))
	}
	if finalizers := obj.GetFinalizers(); len(finalizers) > 0 {
		d.putList("Finalizers", finalizers)
	}
	if user, at := object.LastChanged(obj); user != "" {
		d.put("Last changed", d.since(metav1.Time{Time: at})+" by "+user)
	}
	d.putList("Labels", pairs(obj.GetLabels(), "="))
	annotations := maps.Clone(obj.GetAnnotations())
	delete(annotations, object.AnnotationApplied)
	delete(annotations, object.AnnotationAppliedBy)      // shown as "Last changed"
	delete(annotations, object.AnnotationRollbackTarget) // shown with the rollout
	delete(annotations, batch.AnnotationRecord)          // shown in the Job's own fields
	delete(annotations, quota.AnnotationLimits)          // shown with the containers
	delete(annotations, ingress.AnnotationClaims)
	delete(annotations, corev1.LastAppliedConfigAnnotation)
	maps.DeleteFunc(annotations, func(key, _ string) bool { return object.IsHistoryAnnotation(key) })
	d.putList("Annotations", pairs(annotations, ": "))
}

// since formats a time and its distance from now.
func (d *description) since(t metav1.Time) string {
	if t.IsZero() {
		return "unknown"
	}
	if ahead := t.Sub(d.now); ahead > time.Second {
		return t.UTC().Format(time.RFC3339) + " (in " + duration.HumanDuration(ahead) + ")"
	}
	return t.UTC().Format(time.RFC3339) + " (" + d.ago(t.Time) + " ago)"
}

func (d *description) ago(t time.Time) string {
	if t.IsZero() {
		return "-"
	}
	return duration.HumanDuration(max(0, d.now.Sub(t)))
}

func pairs(m map[string]string, sep string) []string {
	out := make([]string, 0, len(m))
	for _, k := range slices.Sorted(maps.Keys(m)) {
		out = append(out, k+sep+kind.ClipTo(m[k], 200))
	}
	return out
}

// maxEvents is the maximum number of events shown. The most recent ones are kept.
const maxEvents = 30

func (d *description) events() error {
	rows, err := byTime(d.related.Events)
	if err != nil {
		return err
	}
	if len(rows) == 0 {
		d.put("Events", kind.None)
		return nil
	}
	omitted := max(0, len(rows)-maxEvents)
	d.title("Events")
	table := [][]string{{"AGE", "TYPE", "REASON", "FROM", "MESSAGE"}}
	for _, row := range rows[omitted:] {
		e, err := object.Decode[corev1.Event](row)
		if err != nil {
			return err
		}
		age := d.ago(core.LastSeen(e))
		if e.Count > 1 {
			age = fmt.Sprintf("%s (x%d over %s)", age, e.Count, duration.HumanDuration(max(0, d.now.Sub(core.FirstSeen(e)))))
		}
		table = append(table, []string{age, e.Type, e.Reason, core.EventSource(e), kind.OneLine(e.Message)})
	}
	if omitted > 0 {
		d.line("%s omitted", map[bool]string{true: "1 older event", false: fmt.Sprint(omitted, " older events")}[omitted == 1])
	}
	d.table(table)
	d.end()
	return nil
}

// A condition is a kind-independent status condition.
type condition struct {
	name, status, reason, message string
	since                         metav1.Time
}

// podConditionOrder orders Pod conditions that changed within the same second.
var podConditionOrder = []string{string(corev1.PodScheduled), string(corev1.PodInitialized), string(corev1.ContainersReady), string(corev1.PodReady)}

func (d *description) conditions(list []condition) {
	if len(list) == 0 {
		return
	}
	slices.SortStableFunc(list, func(a, b condition) int {
		return cmp.Or(cmp.Compare(a.since.Unix(), b.since.Unix()), cmp.Compare(slices.Index(podConditionOrder, a.name), slices.Index(podConditionOrder, b.name)))
	})
	d.title("Conditions, oldest first")
	table := [][]string{{"SINCE", "TYPE", "STATUS", "REASON", "MESSAGE"}}
	for _, c := range list {
		table = append(table, []string{d.ago(c.since.Time), c.name, c.status, c.reason, kind.OneLine(c.message)})
	}
	d.table(table)
	d.end()
}

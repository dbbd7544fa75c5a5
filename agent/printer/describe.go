package printer

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/batch"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/quota"
	"github.com/skein-dev/skein/consensus/state"
)

// Related is what a description tells beside the object itself: the Events
// about it, and the Pods and Revisions that are its own (of a Node: that run on
// it; of a Namespace: that are in it), and of a Service its EndpointSlices.
type Related struct {
	Events, Pods, Revisions, Slices []*state.Row
	// Warnings are what is wrong with the object by those that it depends on, in sentences.
	Warnings []string
	// Copies are those of a volume's data, a line for each.
	Copies []string
	// Users are the Pods that use a claim.
	Users []string
	// Quotas, with what is used of them, and LimitRanges are those of a namespace.
	Quotas, LimitRanges []*state.Row
	// Ready counts the ready Pods of the workload that an autoscaler scales.
	Ready int32
}

// Describe tells an object's story to a person. Its layout is no contract.
func Describe(row *state.Row, with Related, now time.Time) (string, error) {
	obj, err := object.DecodeAny(row)
	if err != nil {
		return "", err
	}
	kind := object.KindsByName[row.Key.Kind]
	if kind.Internal {
		return "", fmt.Errorf("a %s is not described", kind.Singular)
	}
	d := &description{page: page{}, now: now, with: with}
	d.head(obj, kind)
	if len(with.Warnings) > 0 {
		d.many("Warnings", with.Warnings)
	}
	switch o := obj.(type) {
	case *corev1.Pod:
		err = d.pod(o)
	case *batchv1.Job:
		err = d.job(o)
	case *batchv1.CronJob:
		err = d.cronJob(o)
	default:
		err = d.others(o)
	}
	if err != nil {
		return "", err
	}
	if len(with.Copies) > 0 {
		d.many("Copies", with.Copies)
	}
	if err := d.events(); err != nil {
		return "", err
	}
	return d.page.String(), nil
}

type description struct {
	page
	now     time.Time
	with    Related
	limited *corev1.Pod // whose containers are told; nil: those of a template
}

func (d *description) head(obj object.Object, kind *object.Kind) {
	d.put("Name", obj.GetName())
	if kind.Namespaced {
		d.put("Namespace", obj.GetNamespace())
	}
	d.put("Created", d.since(obj.GetCreationTimestamp()))
	if t := obj.GetDeletionTimestamp(); t != nil {
		d.put("Deleted", d.since(*t))
	}
	if who, at := object.LastChanged(obj); who != "" {
		d.put("Last changed", d.since(metav1.Time{Time: at})+" by "+who)
	}
	d.many("Labels", pairs(obj.GetLabels(), "="))
	notes := maps.Clone(obj.GetAnnotations())
	delete(notes, object.AnnotationApplied)
	delete(notes, object.AnnotationRollbackTarget) // the rollout tells
	delete(notes, batch.AnnotationRecord)          // its description tells
	delete(notes, quota.AnnotationLimits)          // as does that of its containers
	maps.DeleteFunc(notes, func(key, _ string) bool { return object.IsHistoryAnnotation(key) })
	d.many("Annotations", pairs(notes, ": "))
}

// since tells a time and how long ago it was.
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

func pairs(m map[string]string, between string) []string {
	out := make([]string, 0, len(m))
	for _, k := range slices.Sorted(maps.Keys(m)) {
		out = append(out, k+between+kind.ClipTo(m[k], 200))
	}
	return out
}

// maxEvents bounds the events that are told; the latest are the ones.
const maxEvents = 30

func (d *description) events() error {
	rows, err := byTime(d.with.Events)
	if err != nil {
		return err
	}
	if len(rows) == 0 {
		d.put("Events", kind.None)
		return nil
	}
	left := max(0, len(rows)-maxEvents)
	d.title("Events")
	table := [][]string{{"AGE", "TYPE", "REASON", "FROM", "MESSAGE"}}
	for _, row := range rows[left:] {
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
	if left > 0 {
		d.line("%s left out", map[bool]string{true: "1 older one is", false: fmt.Sprint(left, " older ones are")}[left == 1])
	}
	d.table(table)
	d.end()
	return nil
}

// A condition is one of any kind's conditions.
type condition struct {
	name, status, reason, message string
	since                         metav1.Time
}

// inOrder is how the conditions of a Pod follow each other within a second.
var inOrder = []string{string(corev1.PodScheduled), string(corev1.PodInitialized), string(corev1.ContainersReady), string(corev1.PodReady)}

func (d *description) conditions(list []condition) {
	if len(list) == 0 {
		return
	}
	slices.SortStableFunc(list, func(a, b condition) int {
		return cmp.Or(cmp.Compare(a.since.Unix(), b.since.Unix()), cmp.Compare(slices.Index(inOrder, a.name), slices.Index(inOrder, b.name)))
	})
	d.title("Conditions, as they came about")
	table := [][]string{{"SINCE", "TYPE", "STATUS", "REASON", "MESSAGE"}}
	for _, c := range list {
		table = append(table, []string{d.ago(c.since.Time), c.name, c.status, c.reason, kind.OneLine(c.message)})
	}
	d.table(table)
	d.end()
}

package core

import (
	"cmp"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/schema"
)

// EventKind describes Events.
func EventKind() *kind.Kind {
	return kind.New(kind.Kind{
		Name: "Event", APIVersion: "v1", Short: "ev", Namespaced: true, NoLabelIndex: true, FreeName: true,
		Restore: kind.RestoreNever, Deletion: kind.DeleteAtOnce, Writer: kind.RoleNone, Awaits: kind.No, OnDrain: kind.DrainNothing,
		Without:    "Fields Default Immutable Spec Status PodTemplate Scale Health RestoreStatus Explain",
		Selectable: []string{"involvedObject.kind", "involvedObject.name", "involvedObject.namespace", "involvedObject.uid", "reason", "type"},
	}, kind.Parts[corev1.Event]{
		Columns: eventColumns, Validate: validateEvent, Index: indexEvent,
	})
}

func indexEvent(e *corev1.Event) []string {
	index := []string{kind.IndexAbout + string(e.InvolvedObject.UID)}
	if e.Reason == ReasonStopTimedOut {
		index = append(index, IndexStopTimedOut)
	}
	return index
}

// maxEvent limits an Event that a client writes, in bytes of protobuf. Every voter holds thousands
// of Events in memory.
const maxEvent = 32 << 10

func validateEvent(p *schema.Problems, e *corev1.Event) {
	about := e.InvolvedObject.Namespace
	switch {
	case about != "" && about != e.Namespace:
		p.Add("involvedObject.namespace", "%q: must be the namespace of the Event", schema.Clip(about))
	case about == "" && e.Namespace != "default" && e.Namespace != "kube-system":
		p.Add("involvedObject.namespace", "is required outside the namespaces default and kube-system")
	}
	if !e.EventTime.IsZero() && e.Source.Component == "" { // written through events.k8s.io
		for _, field := range [][2]string{
			{"reportingComponent", e.ReportingController}, {"reportingInstance", e.ReportingInstance}, {"action", e.Action}, {"reason", e.Reason},
		} {
			if field[1] == "" {
				p.Add(field[0], "is required")
			}
		}
	}
	if size := e.Size(); size > maxEvent {
		p.Hint("message", "shorten the message", "the Event is %d KiB, and the limit is %d KiB", (size+1023)>>10, maxEvent>>10)
	}
}

var eventColumns = []kind.ColumnOf[corev1.Event]{
	{Name: "Last Seen", Kubernetes: lastSeenAge, Cell: func(e *corev1.Event, _ *kind.TableOptions) string { return kind.Stamp(LastSeen(e)) }},
	{Name: "Type", Cell: func(e *corev1.Event, _ *kind.TableOptions) string { return e.Type }},
	{Name: "Reason", Cell: func(e *corev1.Event, _ *kind.TableOptions) string { return e.Reason }},
	{Name: "Object", Cell: func(e *corev1.Event, _ *kind.TableOptions) string {
		return strings.ToLower(e.InvolvedObject.Kind) + "/" + e.InvolvedObject.Name
	}},
	{Name: "Subobject", Wide: true, Kubernetes: func(e *corev1.Event, _ *kind.TableOptions) string {
		return e.InvolvedObject.FieldPath
	}},
	{Name: "Source", Wide: true, Kubernetes: func(e *corev1.Event, _ *kind.TableOptions) string {
		return strings.TrimSuffix(cmp.Or(e.Source.Component, e.ReportingController)+", "+cmp.Or(e.Source.Host, e.ReportingInstance), ", ")
	}},
	{Name: "Message", Cell: func(e *corev1.Event, _ *kind.TableOptions) string { return kind.OneLine(e.Message) }},
	{Name: "Count", Wide: true, SkeinOnly: true, Cell: func(e *corev1.Event, _ *kind.TableOptions) string { return kind.Itoa(max(e.Count, 1)) }},
	{Name: "First Seen", Wide: true, Kubernetes: firstSeenAge, Cell: func(e *corev1.Event, opt *kind.TableOptions) string {
		return duration.HumanDuration(opt.Now.Sub(FirstSeen(e)))
	}},
	{Name: "Source", Wide: true, SkeinOnly: true, Cell: func(e *corev1.Event, _ *kind.TableOptions) string { return kind.OrNone(EventSource(e)) }},
	{Name: "Count", Wide: true, Type: kind.Integer, Kubernetes: func(e *corev1.Event, _ *kind.TableOptions) string {
		if e.Series != nil {
			return kind.Itoa(max(e.Series.Count, e.Count))
		}
		return kind.Itoa(max(e.Count, 1))
	}},
	{Name: "Name", Wide: true, Kubernetes: func(e *corev1.Event, _ *kind.TableOptions) string {
		return e.Name
	}},
}

// EventSource returns the component and node that reported an Event.
func EventSource(e *corev1.Event) string {
	if e.Source.Host == "" {
		return cmp.Or(e.Source.Component, e.ReportingController)
	}
	return e.Source.Component + "@" + e.Source.Host
}

// LastSeen returns when an Event last occurred.
func LastSeen(e *corev1.Event) time.Time {
	switch {
	case !e.LastTimestamp.IsZero():
		return e.LastTimestamp.Time
	case e.Series != nil && !e.Series.LastObservedTime.IsZero():
		return e.Series.LastObservedTime.Time
	case !e.EventTime.IsZero():
		return e.EventTime.Time
	}
	return e.CreationTimestamp.Time
}

// CompareEvents orders Events by their last occurrence. Timestamps have one-second resolution, so
// ties are broken by the finer times that the leader also records.
func CompareEvents(a, b *corev1.Event) int {
	return cmp.Or(LastSeen(a).Truncate(time.Second).Compare(LastSeen(b).Truncate(time.Second)), preciseTime(a).Compare(preciseTime(b)))
}

func preciseTime(e *corev1.Event) time.Time {
	if e.Series != nil {
		return e.Series.LastObservedTime.Time
	}
	return e.EventTime.Time
}

// FirstSeen returns when an Event first occurred.
func FirstSeen(e *corev1.Event) time.Time {
	if !e.FirstTimestamp.IsZero() {
		return e.FirstTimestamp.Time
	}
	return LastSeen(e)
}

// Reasons for Events about controller errors.
const (
	// ReasonReconcileFailed is repeated with each retry while an error blocks a controller.
	ReasonReconcileFailed = "ReconcileFailed"
	// ReasonReconcileRecovered follows when the controller succeeds again.
	ReasonReconcileRecovered = "ReconcileRecovered"
)

func lastSeenAge(e *corev1.Event, opt *kind.TableOptions) string {
	if e.Series != nil {
		return opt.Age(e.Series.LastObservedTime.Time)
	}
	return opt.Age(LastSeen(e))
}

func firstSeenAge(e *corev1.Event, opt *kind.TableOptions) string {
	return opt.Age(FirstSeen(e))
}

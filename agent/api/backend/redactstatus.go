package backend

import (
	"encoding/json"
	"slices"

	corev1 "k8s.io/api/core/v1"
	eventsv1 "k8s.io/api/events/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/crd/builtin"
	"github.com/skein-dev/skein/consensus/state"
)

// MayNameOthers reports whether the messages that the cluster writes into rows of a kind may name
// objects in other namespaces.
func MayNameOthers(kind string) bool {
	return slices.Contains([]string{
		object.KindEvent, object.KindPod, object.KindService, object.KindPersistentVolumeClaim, builtin.Gateways, builtin.HTTPRoutes, builtin.GRPCRoutes,
	}, kind)
}

// RedactObject applies a Redactor to the messages that the cluster wrote into an object for which
// MayNameOthers is true. It reports whether it changed the object.
func RedactObject(obj runtime.Object, redact func(string) string) (changed bool) {
	edit := func(text *string) {
		if redacted := redact(*text); redacted != *text {
			*text = redacted
			changed = true
		}
	}
	switch o := obj.(type) {
	case *corev1.Event:
		if isClusterSource(o.Source) {
			edit(&o.Message)
		}
	case *eventsv1.Event:
		if isClusterSource(o.DeprecatedSource) {
			edit(&o.Note)
		}
	case *corev1.Pod:
		edit(&o.Status.Message)
		for i := range o.Status.Conditions {
			edit(&o.Status.Conditions[i].Message)
		}
		for _, c := range core.AllStatuses(o) {
			if c.State.Waiting != nil {
				edit(&c.State.Waiting.Message)
			}
		}
	case *corev1.Service:
		for i := range o.Status.Conditions {
			edit(&o.Status.Conditions[i].Message)
		}
	case *corev1.PersistentVolumeClaim:
		for i := range o.Status.Conditions {
			edit(&o.Status.Conditions[i].Message)
		}
	case *unstructured.Unstructured:
		return redactMessages(o.Object["status"], redact)
	}
	return changed
}

func isClusterSource(source corev1.EventSource) bool {
	return source.Component == "leader" || source.Component == "node"
}

// RedactRow is like RedactObject for the status in a row. It returns row itself if nothing changes.
func RedactRow(row *state.Row, redact func(string) string) (*state.Row, error) {
	var fields map[string]any
	if err := object.DecodeMap(row.Body, &fields); err != nil || !redactMessages(fields["status"], redact) {
		return row, err
	}
	out := *row
	var err error
	out.Body, err = json.Marshal(fields)
	return &out, err
}

// redactMessages redacts every field named "message" in a decoded JSON value.
func redactMessages(value any, redact func(string) string) (changed bool) {
	switch v := value.(type) {
	case []any:
		for _, item := range v {
			changed = redactMessages(item, redact) || changed
		}
	case map[string]any:
		for key, item := range v {
			if text, ok := item.(string); ok && key == "message" {
				v[key] = redact(text)
				changed = changed || v[key] != text
			} else {
				changed = redactMessages(item, redact) || changed
			}
		}
	}
	return changed
}

package object

import (
	"encoding/json"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/autoscaling"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/consensus/state"
)

// NodeIndex returns the index string of the Pods on a node. An empty name selects unbound Pods.
func NodeIndex(node string) string { return kind.IndexNode + node }

// OwnerIndex returns the index string of the objects controlled by the owner with the given UID.
func OwnerIndex(uid string) string { return kind.IndexOwner + uid }

// LabelIndex returns the index string of the objects with a label.
func LabelIndex(key, value string) string { return kind.IndexLabel + key + "=" + value }

// AboutIndex returns the index string of the Events about the object with the given UID.
func AboutIndex(uid string) string { return kind.IndexAbout + uid }

// ScalesIndex returns the index string of the HorizontalPodAutoscalers that target a workload in
// their namespace.
func ScalesIndex(kindName, name string) string { return kind.IndexScales + kindName + "/" + name }

// AddressIndex returns the index string of the user-defined endpoints that contain a Pod address.
func AddressIndex(addr string) string { return kind.IndexAddress + addr }

// IndexOnDemand is the index string of sleeping Deployments, and of the Services that hold
// connections for a Deployment that may sleep.
const IndexOnDemand = "on-demand"

// A Hint is an index string that lets a reader skip rows without decoding them. Rows from before
// format 12 have none, so a hint must be tested with [MayHave] and never used to list rows.
type Hint string

// Hints without a parameter.
const (
	HintPodFinished Hint = "finished"   // a Pod that has succeeded or failed
	HintPullNever   Hint = "pull-never" // a Pod or template with imagePullPolicy Never
)

// hinted marks the rows that were written with all hints. A build that adds a hint must change
// this string, because existing rows lack the new hint.
const hinted = "hints=1"

// ConfigHint returns the hint of Pods and templates that refer to a ConfigMap or Secret.
func ConfigHint(kindName, name string) Hint { return Hint("config=" + kindName + "/" + name) }

// ReplacesHint returns the hint of the Pod that replaces the named Pod.
func ReplacesHint(pod string) Hint { return Hint("replaces=" + pod) }

// MayHave reports whether the object in a row may have the property that a hint stands for. It
// returns true for rows without hints, so the caller must decode the row to confirm.
func MayHave(row *state.Row, hint Hint) bool {
	return slices.Contains(row.Index, string(hint)) || !slices.Contains(row.Index, hinted)
}

// hintsOf returns the hints of an object, followed by the hinted marker. Only Pods and kinds
// with a Pod template have hints.
func hintsOf(obj Object) []string {
	var out []string
	add := func(hint Hint, applies bool) {
		if applies {
			out = append(out, string(hint))
		}
	}
	template, hasTemplate := PodTemplateOf(obj)
	switch o := obj.(type) {
	case *corev1.Pod:
		add(HintPodFinished, core.PodFinished(o))
		if replaced := Replaces(o); replaced != nil {
			add(ReplacesHint(replaced.Pod), true)
		}
	default:
		if !hasTemplate {
			return nil
		}
	}
	if spec := template.Spec; spec != nil {
		never := func(c corev1.Container) bool { return c.ImagePullPolicy == corev1.PullNever }
		add(HintPullNever, slices.ContainsFunc(spec.InitContainers, never) || slices.ContainsFunc(spec.Containers, never))
		podspec.EachConfig(spec, func(kindName string, name *string, _ *bool) { add(ConfigHint(kindName, *name), true) })
	}
	slices.Sort(out)
	return append(slices.Compact(out), hinted)
}

// indexOf returns the index strings of an object. They must not depend on status fields that
// change repeatedly, or every node report would update the index.
func indexOf(obj Object) []string {
	var out []string
	k := KindOf(obj)
	if k.Index != nil {
		out = k.Index(obj)
	}
	if pod, ok := obj.(*corev1.Pod); ok && core.PodStopped(pod) { // its node must see it as removed
		out = slices.DeleteFunc(out, func(s string) bool { return s == NodeIndex(pod.Spec.NodeName) })
	}
	if c, ok := obj.(*Custom); ok && c.SchemaID != "" {
		out = append(out, indexSchema+c.SchemaID)
	}
	out = append(out, hintsOf(obj)...)
	if a := obj.GetAnnotations(); !IsCustom(k.Name) && (a[autoscaling.AnnotationAsleep] != "" || a[autoscaling.AnnotationOnDemand] != "") {
		out = append(out, IndexOnDemand)
	}
	out = append(out, lifecycleIndexes(obj)...)
	if k.Name == KindRevision && len(obj.GetOwnerReferences()) == 0 {
		out = append(out, IndexUnowned)
	}
	if k.NoLabelIndex {
		return out
	}
	first := len(out)
	for k, v := range obj.GetLabels() {
		out = append(out, LabelIndex(k, v))
	}
	slices.Sort(out[first:])
	return out
}

// Labels returns the labels of the object in a row. It avoids decoding the row if the labels are
// indexed.
func Labels(row *state.Row) map[string]string {
	if k := KindsByName[row.Key.Kind]; k != nil && k.NoLabelIndex {
		var body struct {
			Metadata struct {
				Labels map[string]string `json:"labels"`
			} `json:"metadata"`
		}
		if json.Unmarshal(row.Body, &body) != nil {
			return nil // matches nothing; decoding the row elsewhere reports the error
		}
		return body.Metadata.Labels
	}
	out := make(map[string]string)
	for _, s := range row.Index {
		if label, ok := strings.CutPrefix(s, kind.IndexLabel); ok {
			k, v, _ := strings.Cut(label, "=") // keys cannot contain '='
			out[k] = v
		}
	}
	return out
}

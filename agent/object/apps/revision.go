package apps

import (
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/podspec"
)

// RevisionKind describes Revisions.
func RevisionKind() *kind.Kind {
	return kind.New(kind.Kind{
		Name: "Revision", APIVersion: kind.Group, Short: "rev", Namespaced: true, Since: kind.FormatReleased,
		Restore: kind.RestoreNever, Deletion: kind.DeleteRefused, Writer: kind.RoleNone, Awaits: kind.No, OnDrain: kind.DrainReplaces,
		Without: "Fields Selectable Validate Immutable Spec Status Scale Index Health RestoreStatus Explain Selector " + kind.WithoutRuns,
		Pods:    kind.PodTraits{Serve: kind.Yes, RollOut: kind.No, Adopted: kind.No, NamedOnce: kind.No},
	}, kind.Parts[Revision]{
		Columns: revisionColumns,
		Default: func(r *Revision) { podspec.Default(&r.Spec.Template.Spec) },
		PodTemplate: func(r *Revision) kind.PodTemplate {
			return kind.PodTemplate{Path: "spec.template", Meta: &r.Spec.Template.ObjectMeta, Spec: &r.Spec.Template.Spec}
		},
	})
}

var revisionColumns = []kind.ColumnOf[Revision]{
	{Name: "NAME", Cell: func(r *Revision, _ *kind.TableOptions) string { return r.Name }},
	{Name: "DEPLOYMENT", Cell: func(r *Revision, _ *kind.TableOptions) string { return kind.OrNone(kind.ControllerName(r)) }},
	{Name: "REVISION", Cell: func(r *Revision, _ *kind.TableOptions) string { return strconv.FormatInt(r.Spec.Number, 10) }},
	{Name: "PODS", Cell: func(r *Revision, _ *kind.TableOptions) string { return kind.Itoa(r.Status.Replicas) }},
	{Name: "READY", Cell: func(r *Revision, _ *kind.TableOptions) string { return kind.Itoa(r.Status.ReadyReplicas) }},
	{Name: kind.ColumnAge, Cell: func(r *Revision, _ *kind.TableOptions) string { return kind.Stamp(r.CreationTimestamp.Time) }},
	{Name: "IMAGES", Wide: true, Cell: func(r *Revision, _ *kind.TableOptions) string { return kind.Images(&r.Spec.Template.Spec) }},
}

// A Revision is one version of a Deployment's template, which never changes.
// It owns the Pods that were made from it.
type Revision struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata,omitempty"`
	Spec              RevisionSpec   `json:"spec"`
	Status            RevisionStatus `json:"status,omitzero"`
}

// RevisionSpec is what a Revision's Pods are made of.
type RevisionSpec struct {
	// Number counts a Deployment's revisions from 1. Going back to an old
	// template gives it a new number.
	Number   int64                  `json:"number"`
	Template corev1.PodTemplateSpec `json:"template"`
	// Config are the ConfigMaps and Secrets that the template names, as they were
	// when the revision was made.
	Config []RevisionConfig `json:"config,omitempty"`
}

// A RevisionConfig is one ConfigMap or Secret of a Revision.
type RevisionConfig struct {
	Kind string `json:"kind"`
	Name string `json:"name"` // as the template has it
	Copy string `json:"copy"` // the immutable copy that the revision's Pods use
	Hash string `json:"hash"` // of its content
}

// RevisionStatus counts a Revision's Pods, and says what came of it.
type RevisionStatus struct {
	Replicas          int32 `json:"replicas,omitempty"`
	ReadyReplicas     int32 `json:"readyReplicas,omitempty"`
	AvailableReplicas int32 `json:"availableReplicas,omitempty"`
	// Healthy is when all replicas were of this revision and available: one that can
	// be gone back to. nil: never.
	Healthy *metav1.Time `json:"healthy,omitempty"`
	// Failed counts the Pods that failed for good, and were replaced, before it was healthy.
	Failed int32 `json:"failed,omitempty"`
	// Failure is why it was given up, nil if it was not.
	Failure *RevisionFailure `json:"failure,omitempty"`
}

// A RevisionFailure is what is left of the Pod by which a revision was judged.
type RevisionFailure struct {
	Time      metav1.Time `json:"time,omitzero"`
	Reason    string      `json:"reason"`  // CrashLoopBackOff, ErrImagePull, Unready, Unschedulable …
	Message   string      `json:"message"` // in a sentence: "container web has ended twice, last with exit code 1 (Error)"
	Pod       string      `json:"pod,omitempty"`
	Node      string      `json:"node,omitempty"`
	Container string      `json:"container,omitempty"`
	Output    []string    `json:"output,omitempty"` // the last lines that it wrote, ten at most
	Probe     []string    `json:"probe,omitempty"`  // the last failures of its probe, with what was answered
}

// A RollbackTarget says that a revision runs in place of the one that a Deployment's
// template asks for: the leader went back to it, or a person did, to one with other
// ConfigMaps or Secrets. It holds until something else is asked for.
type RollbackTarget struct {
	Wanted   string `json:"wanted"`   // hash of what is asked for, see the Revision's
	Revision string `json:"revision"` // name of the one that runs
	By       string `json:"by"`       // "rollback", or "undo"
}

// AnnotationReapplied says of a Revision when its template was last asked for again, after
// another, in RFC 3339.
const AnnotationReapplied = "skein.dev/reapplied"

// Applied is when what the revision is made of was asked for, the last time.
func (r *Revision) Applied() time.Time {
	if at, err := time.Parse(time.RFC3339, r.Annotations[AnnotationReapplied]); err == nil {
		return at
	}
	return r.CreationTimestamp.Time
}

// Who has put another revision in the place of the one that is asked for.
const (
	ByRollback = "rollback" // the leader
	ByUndo     = "undo"     // a person
)

// Hash is the name of what a revision is made of.
func (r *Revision) Hash() string { return r.Labels[core.LabelTemplateHash] }

// Lines tells what is left of the Pod by which a revision was judged: a line for what
// it wrote last, and one for how it answered its probe, each with more lines below.
func (f *RevisionFailure) Lines() []string {
	var out []string
	if len(f.Output) > 0 {
		out = append(out, LastOutput(f.Pod, f.Container, f.Output))
	}
	if len(f.Probe) > 0 {
		out = append(out, below("pod/"+f.Pod+": last answers to the probe of container "+f.Container+":", f.Probe))
	}
	return out
}

// LastOutput shows the last lines that a container of a Pod wrote.
func LastOutput(pod, container string, lines []string) string {
	return below("pod/"+pod+": last output of container "+container+":", lines)
}

func below(title string, lines []string) string {
	for _, line := range lines {
		title += "\n  " + line
	}
	return title
}

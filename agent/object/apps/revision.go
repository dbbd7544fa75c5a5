package apps

import (
	"maps"
	"slices"
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/podspec"
)

// RevisionKind describes Revisions.
func RevisionKind() *kind.Kind {
	return kind.New(kind.Kind{
		Name: "Revision", APIVersion: kind.Group, Short: "rev", Namespaced: true,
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
	kind.NameColumn[Revision](),
	{Name: "DEPLOYMENT", Cell: func(r *Revision, _ *kind.TableOptions) string { return kind.OrNone(kind.ControllerName(r)) }},
	{Name: "REVISION", Cell: func(r *Revision, _ *kind.TableOptions) string { return strconv.FormatInt(r.Spec.Number, 10) }},
	{Name: "PODS", Cell: func(r *Revision, _ *kind.TableOptions) string { return kind.Itoa(r.Status.Replicas) }},
	{Name: "READY", Cell: func(r *Revision, _ *kind.TableOptions) string { return kind.Itoa(r.Status.ReadyReplicas) }},
	kind.AgeColumn[Revision](),
	{Name: "IMAGES", Wide: true, Cell: func(r *Revision, _ *kind.TableOptions) string { return kind.Images(&r.Spec.Template.Spec) }},
}

// A Revision is an immutable version of a Deployment's template. It owns the Pods created from it.
type Revision struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata,omitempty"`
	Spec              RevisionSpec   `json:"spec"`
	Status            RevisionStatus `json:"status,omitzero"`
}

// DeepCopyObject implements runtime.Object.
func (r *Revision) DeepCopyObject() runtime.Object {
	out := *r
	r.ObjectMeta.DeepCopyInto(&out.ObjectMeta)
	r.Spec.Template.DeepCopyInto(&out.Spec.Template)
	out.Spec.Config = slices.Clone(r.Spec.Config)
	out.Status.Healthy = r.Status.Healthy.DeepCopy()
	if d := r.Spec.Deployment; d != nil {
		out.Spec.Deployment = &RevisionDeployment{Selector: d.Selector.DeepCopy(), MinReadySeconds: d.MinReadySeconds, Annotations: maps.Clone(d.Annotations)}
	}
	if r.Status.Failure != nil {
		f := *r.Status.Failure
		f.Output = slices.Clone(f.Output)
		f.Probe = slices.Clone(f.Probe)
		out.Status.Failure = &f
	}
	return &out
}

// RevisionSpec defines a Revision's Pods.
type RevisionSpec struct {
	// Number counts a Deployment's revisions from 1. Returning to an old template assigns its
	// revision a new number.
	Number   int64                  `json:"number"`
	Template corev1.PodTemplateSpec `json:"template"`
	// Config records the ConfigMaps and Secrets that the template referenced when the revision was
	// created.
	Config []RevisionConfig `json:"config,omitempty"`
	// Deployment holds the settings that the Deployment had when it last requested the revision. It
	// is nil for other workloads.
	Deployment *RevisionDeployment `json:"deployment,omitempty"`
}

// A RevisionDeployment holds what Kubernetes copies from a Deployment to its ReplicaSet. The
// Kubernetes API shows a Revision as a ReplicaSet, and "kubectl rollout undo" restores the
// annotations from it.
type RevisionDeployment struct {
	Selector        *metav1.LabelSelector `json:"selector,omitempty"`
	MinReadySeconds int32                 `json:"minReadySeconds,omitempty"`
	Annotations     map[string]string     `json:"annotations,omitempty"`
}

// A RevisionConfig is one ConfigMap or Secret of a Revision.
type RevisionConfig struct {
	Kind string `json:"kind"`
	Name string `json:"name"` // name in the template
	Copy string `json:"copy"` // the immutable copy that the revision's Pods use
	Hash string `json:"hash"` // content hash
}

// RevisionStatus holds a Revision's Pod counts and the outcome of its rollout.
type RevisionStatus struct {
	Replicas          int32 `json:"replicas,omitempty"`
	ReadyReplicas     int32 `json:"readyReplicas,omitempty"`
	AvailableReplicas int32 `json:"availableReplicas,omitempty"`
	// Healthy is the time at which all replicas were running this revision and were available. A
	// healthy revision is a rollback target. The field is nil if the revision was never healthy.
	Healthy *metav1.Time `json:"healthy,omitempty"`
	// Failed counts the Pods that failed permanently and were replaced before the revision became
	// healthy.
	Failed int32 `json:"failed,omitempty"`
	// Failure is why the revision was abandoned, or nil.
	Failure *RevisionFailure `json:"failure,omitempty"`
}

// A RevisionFailure records the state of the Pod that caused a revision to fail.
type RevisionFailure struct {
	Time      metav1.Time `json:"time,omitzero"`
	Reason    string      `json:"reason"`  // CrashLoopBackOff, ErrImagePull, Unready, Unschedulable …
	Message   string      `json:"message"` // human-readable description of the failure
	Pod       string      `json:"pod,omitempty"`
	Node      string      `json:"node,omitempty"`
	Container string      `json:"container,omitempty"`
	Output    []string    `json:"output,omitempty"` // last lines of output, at most ten
	Probe     []string    `json:"probe,omitempty"`  // last probe failures, with their responses
	// Hazard is why the workload was not rolled back, if an earlier image might damage its data.
	Hazard string `json:"hazard,omitempty"`
}

// A RollbackTarget records that another revision runs instead of a Deployment's desired one. Either
// the leader rolled back, or a user returned to a revision with different ConfigMaps or Secrets. It
// applies until the desired revision changes.
type RollbackTarget struct {
	Wanted   string `json:"wanted"`   // hash of the desired revision
	Revision string `json:"revision"` // name of the running revision
	By       string `json:"by"`       // "rollback" or "undo"
}

// AnnotationReapplied holds the RFC 3339 time at which a Revision's template was last applied again
// after a different one.
const AnnotationReapplied = "skein.dev/reapplied"

// Applied returns when the revision's template was last applied.
func (r *Revision) Applied() time.Time {
	if at, err := time.Parse(time.RFC3339, r.Annotations[AnnotationReapplied]); err == nil {
		return at
	}
	return r.CreationTimestamp.Time
}

// Values of RollbackTarget.By.
const (
	ByRollback = "rollback" // automatic rollback by the leader
	ByUndo     = "undo"     // requested by a user
)

// Hash returns the hash of the revision's template and configuration.
func (r *Revision) Hash() string { return r.Labels[core.LabelTemplateHash] }

// OfDeployment reports whether a Deployment created the Revision. It also works for an orphan. Only
// a Deployment labels its Pods with the hash; another template may have the label of a foreign Pod.
func (r *Revision) OfDeployment() bool {
	return r.Hash() != "" && r.Spec.Template.Labels[core.LabelTemplateHash] == r.Hash()
}

// Lines returns the failed Pod's last output and last probe results, each as a title followed by
// indented lines.
func (f *RevisionFailure) Lines() []string {
	var out []string
	if len(f.Output) > 0 {
		out = append(out, LastOutput(f.Pod, f.Container, f.Output))
	}
	if len(f.Probe) > 0 {
		out = append(out, indentUnder("pod/"+f.Pod+": last probe results of container "+f.Container+":", f.Probe))
	}
	return out
}

// LastOutput formats the last output lines of a container.
func LastOutput(pod, container string, lines []string) string {
	return indentUnder("pod/"+pod+": last output of container "+container+":", lines)
}

func indentUnder(title string, lines []string) string {
	for _, line := range lines {
		title += "\n  " + line
	}
	return title
}

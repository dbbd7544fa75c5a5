// Package kind defines the descriptor of an object kind, and helpers for writing descriptors. It
// contains no kinds itself. They are in sibling packages, one per API group, and package object
// lists them.
package kind

import (
	"reflect"
	"strings"
	"time"

	"github.com/huandu/go-clone"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	gvk "k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/skein-dev/skein/agent/object/schema"
)

// Group is the apiVersion of the kinds that are specific to skein.
const Group = "skein.dev/v1"

// Prefixes of index strings. See package object.
const (
	IndexNode   = "node="
	IndexOwner  = "owner="
	IndexLabel  = "label:"
	IndexDigest = "digest="
	IndexAbout  = "about="
	IndexScales = "scales="

	IndexAddress = "address=" // a Pod address in user-defined endpoints
)

// An Object is a pointer to the struct of a kind.
type Object interface {
	metav1.Object
	GetObjectKind() gvk.ObjectKind
}

// A Kind describes one kind of object. A test requires every field to be either set or listed in
// Without, so that a new kind never gets an unsuitable default by accident.
type Kind struct {
	Name       string // kind of the rows: "Deployment", or the name of a CustomResourceDefinition
	TypeName   string // kind in JSON; it differs from Name only for custom kinds
	APIVersion string // "apps/v1"
	Singular   string // "deployment", as printed
	Plural     string // "deployments"
	Short      string // "deploy"; empty if there is none
	Namespaced bool
	Internal   bool // hidden from users, except through dedicated commands
	Manifest   bool // users may create it from a manifest
	FreeName   bool // names may be any path segment, as for Roles

	// Since is the stored format that introduced the kind. Objects are written only once every node
	// supports it. It is 0 for a kind that the previous release has.
	Since uint32
	// Restore is the kind's position in the order of a snapshot restore. Deletion uses the reverse
	// order.
	Restore RestoreOrder
	// Deletion defines what happens when a user deletes an object.
	Deletion Deletion
	// OnDrain defines what happens to an object's Pods when their node is drained.
	OnDrain Drain
	// Writer is the role that may modify objects of the kind. See [Kind.Deletion] for deletion.
	Writer Role
	// Awaits specifies whether a changed object takes time to reach its desired state. If so,
	// "apply" and "wait" show its progress.
	Awaits Answer
	// Pods describes the Pods created from the template. It is unset for kinds without a template.
	Pods PodTraits

	// Fields are the rules for user-writable fields other than metadata. A kind without rules
	// accepts neither manifests nor patches.
	Fields []schema.Rule
	// Selectable lists the fields that field selectors may use in addition to name and namespace.
	Selectable []string
	// Columns are the columns of "skein get", and KubernetesColumns those of the Kubernetes API. New
	// derives both from Parts.Columns.
	Columns, KubernetesColumns []Column

	Default     func(obj Object)                           // sets default values
	Validate    func(obj Object, p *schema.Problems)       // validates all but the metadata
	Immutable   func(next, old Object, p *schema.Problems) // rejects changes to immutable fields
	Spec        func(obj Object) any                       // changes to it increment the generation
	Status      func(next, old Object)                     // copies the cluster-managed fields
	PodTemplate func(obj Object) PodTemplate               // returns the Pod template
	Scale       func(obj Object) **int32                   // returns the replica count field
	Index       func(obj Object) []string                  // index strings besides owner and labels

	// Health returns what "status" reports about an object. pods returns the object's Pods.
	Health func(obj Object, pods func() []*corev1.Pod) Health
	// Progress reports an object's progress for "apply" and "wait". pods are the object's Pods,
	// including terminating ones. Every kind with Awaits set to Yes has this function, except
	// Deployment. Package connect computes a Deployment's progress from its Revisions.
	Progress func(obj Object, pods []*corev1.Pod) Progress
	// Explain fills in a summary of the object's state and any findings about it.
	Explain func(e *Explanation, obj Object, from Facts)
	// RestoreStatus copies the parts of a status that must survive a snapshot restore, so that
	// finished work does not run again.
	RestoreStatus func(next, saved Object)

	// The following fields only apply to kinds with a PodTemplate, which must set them or list them
	// in Without.

	// Selector returns the selector for the Pods that an object controls directly.
	Selector func(obj Object) *metav1.LabelSelector
	// Ended reports whether an object has run to completion and will start no more containers.
	Ended func(obj Object) bool
	// Suspend returns the spec.suspend field, which is preserved when a manifest omits it.
	Suspend func(obj Object) **bool
	// Runs returns a table of an object's scheduled runs for "rollout history". pods are the
	// object's Pods.
	Runs func(obj Object, pods []*corev1.Pod, now time.Time) (columns []string, rows [][]string)
	// WarnOnCreate returns warnings for the user who creates an object. earlier holds the events
	// about previous objects with the same kind and name.
	WarnOnCreate func(obj Object, earlier []*corev1.Event) []string
	// WarnOnUpdate returns warnings for the user who updates an object.
	WarnOnUpdate func(next, old Object, now time.Time) ([]string, error)

	// Inherit copies the template's labels to an object that is created without labels. Unlike
	// defaults, these labels do not count as part of the manifest, so apply neither removes them
	// nor uses them to select objects for pruning. It is optional.
	Inherit func(obj Object)

	// Preview returns a line for a dry run that describes what the object would do later, such as a
	// CronJob's next runs, or "". It is optional.
	Preview func(obj Object, now time.Time) string

	// Without is a space-separated list of the fields that the kind deliberately leaves unset.
	Without string
	// NoLabelIndex omits the labels from the index. It is set for kinds that change
	// often.
	NoLabelIndex bool

	Type    reflect.Type // the struct type
	New     func() Object
	Shallow func(Object) Object // returns a shallow copy whose metadata may be set
	// DeepCopy copies from into to, sharing only strings.
	DeepCopy func(from, to Object)
}

// PodTraits describes the Pods of a kind.
type PodTraits struct {
	Serve     Answer // they run until stopped, so a Service may target them
	RollOut   Answer // "rollout restart" replaces them
	Adopted   Answer // bare Pods that match Selector are adopted
	NamedOnce Answer // an exclusive Pod only excludes Pods with the same name, not its siblings
}

// An Answer is Yes or No. The zero value means unset.
type Answer uint8

// Answer values.
const (
	Yes Answer = iota + 1
	No
)

// RestoreOrder is a kind's position in the order of a snapshot restore.
type RestoreOrder uint8

// Kinds that others depend on are restored first and deleted last.
const (
	RestoreFirst RestoreOrder = iota + 1 // Namespaces, which contain other objects
	RestoreEarly                         // Pod dependencies; a Deployment restored before its ConfigMap would roll out twice
	RestoreLast
	RestoreNever // created by the cluster
)

// Deletion defines what happens when a user deletes an object.
type Deletion uint8

// Deletion values.
const (
	DeleteAtOnce   Deletion = iota + 1
	DeleteOwned             // deletes owned objects too, Pods gracefully
	DeleteInOrder           // the Pod's node stops the Pod first
	DeleteContents          // the leader deletes the object's contents first
	DeleteRefused           // users cannot delete it
)

// Drain defines what happens to the Pods that an object controls when their node is drained. For
// the kind Pod, it applies to bare Pods.
type Drain uint8

// Drain values.
const (
	DrainReplaces Drain = iota + 1 // replaced elsewhere; the controller has a workload.Planner
	DrainForces                    // not recreated, so the user must force the drain
	DrainLeaves                    // tied to the node and left running
	DrainNothing                   // the kind controls no Pods
)

// Health is an object's contribution to the cluster status.
type Health struct {
	Desired  int      // number of Pods that should be ready
	Problems []string // problems, as sentences that name the object
	Notes    []string // facts that may be intended but are worth noting
	// Topics identifies each of the Problems with a word that does not change while the problem
	// lasts. It is nil for kinds whose problems have a common cause.
	Topics []string
}

// Add adds a problem and its topic.
func (h *Health) Add(topic, problem string) {
	h.Problems = append(h.Problems, problem)
	h.Topics = append(h.Topics, topic)
}

// Progress describes how close an object is to its desired state.
type Progress struct {
	Summary string // such as "2 of 3 ready"; empty until the change is observed
	Done    bool   // the desired state is reached
	Failure string // why the desired state can never be reached; empty otherwise
	// RolledBack means that the previous revision was restored after the failure.
	RolledBack bool
	// Kept means that the failed revision keeps running, because the previous one could damage the data.
	Kept bool
}

// A Finding is one item in an Explanation.
type Finding struct {
	About string    `json:"about"` // waiting, restarts, moved, placed, start, rollback …
	At    time.Time `json:"at"`    // when it happened; the current time if it is ongoing
	Title string    `json:"title"` // one-line summary
	Lines []string  `json:"lines,omitempty"`
}

// A Role is the role required to modify an object.
type Role string

// Roles that can modify objects.
const (
	RoleEdit  Role = "edit"
	RoleAdmin Role = "admin"
	RoleNone  Role = "none" // only the cluster writes it
)

// A PodTemplate is the source of an object's Pods. It points into the object and may be modified.
type PodTemplate struct {
	Path string // such as "spec.template"; empty for a Pod
	Meta *metav1.ObjectMeta
	Spec *corev1.PodSpec
}

// WithoutParts is the Without value of kinds that users neither write nor see in tables.
const WithoutParts = "Fields Selectable Columns Default Validate Immutable Spec Status PodTemplate Scale Index Health Explain RestoreStatus"

// WithoutRuns lists the fields omitted by workload kinds that do not run to completion.
const WithoutRuns = "Ended Suspend Runs WarnOnCreate WarnOnUpdate"

// Parts holds the descriptor functions that take the kind's concrete type.
type Parts[T any] struct {
	Columns     []ColumnOf[T]
	Default     func(*T)
	Validate    func(*schema.Problems, *T)
	Immutable   func(next, old *T, p *schema.Problems)
	Spec        func(*T) any
	Status      func(next, old *T)
	PodTemplate func(*T) PodTemplate
	Scale       func(*T) **int32
	Index       func(*T) []string

	Health        func(obj *T, pods func() []*corev1.Pod) Health
	Progress      func(obj *T, pods []*corev1.Pod) Progress
	Explain       func(e *Explanation, obj *T, from Facts)
	RestoreStatus func(next, saved *T)
	Preview       func(obj *T, now time.Time) string

	Selector     func(*T) *metav1.LabelSelector
	Ended        func(*T) bool
	Suspend      func(*T) **bool
	Inherit      func(*T)
	Runs         func(obj *T, pods []*corev1.Pod, now time.Time) (columns []string, rows [][]string)
	WarnOnCreate func(obj *T, earlier []*corev1.Event) []string
	WarnOnUpdate func(next, old *T, now time.Time) ([]string, error)
}

// New returns the descriptor of the kind whose objects have type T.
func New[T any, P interface {
	*T
	Object
}](k Kind, p Parts[T]) *Kind {
	k.TypeName = k.Name
	k.Singular = strings.ToLower(k.Name)
	if k.Plural == "" {
		k.Plural = k.Singular + "s"
	}
	k.Type = reflect.TypeFor[T]()
	k.New = func() Object { return P(new(T)) }
	k.Shallow = func(obj Object) Object {
		c := *obj.(P)
		return P(&c)
	}
	cast := func(obj Object) *T { return (*T)(obj.(P)) }
	type copier interface{ DeepCopyInto(*T) }
	k.DeepCopy = func(from, to Object) { *cast(to) = *clone.Clone(cast(from)).(*T) }
	if _, ok := k.New().(copier); ok { // generated code is faster
		k.DeepCopy = func(from, to Object) { from.(copier).DeepCopyInto(cast(to)) }
	}
	k.Columns, k.KubernetesColumns = tables(p.Columns)
	if p.Default != nil {
		k.Default = func(obj Object) { p.Default(cast(obj)) }
	}
	if p.Validate != nil {
		k.Validate = func(obj Object, to *schema.Problems) { p.Validate(to, cast(obj)) }
	}
	if p.Immutable != nil {
		k.Immutable = func(next, old Object, to *schema.Problems) { p.Immutable(cast(next), cast(old), to) }
	}
	if p.Spec != nil {
		k.Spec = func(obj Object) any { return p.Spec(cast(obj)) }
	}
	if p.Status != nil {
		k.Status = func(next, old Object) { p.Status(cast(next), cast(old)) }
	}
	if p.PodTemplate != nil {
		k.PodTemplate = func(obj Object) PodTemplate { return p.PodTemplate(cast(obj)) }
	}
	if p.Scale != nil {
		k.Scale = func(obj Object) **int32 { return p.Scale(cast(obj)) }
	}
	if p.Index != nil {
		k.Index = func(obj Object) []string { return p.Index(cast(obj)) }
	}
	if p.Health != nil {
		k.Health = func(obj Object, pods func() []*corev1.Pod) Health { return p.Health(cast(obj), pods) }
	}
	if p.Progress != nil {
		k.Progress = func(obj Object, pods []*corev1.Pod) Progress { return p.Progress(cast(obj), pods) }
	}
	if p.Explain != nil {
		k.Explain = func(e *Explanation, obj Object, from Facts) { p.Explain(e, cast(obj), from) }
	}
	if p.Preview != nil {
		k.Preview = func(obj Object, now time.Time) string { return p.Preview(cast(obj), now) }
	}
	if p.RestoreStatus != nil {
		k.RestoreStatus = func(next, saved Object) { p.RestoreStatus(cast(next), cast(saved)) }
	}
	p.addWorkloadParts(&k, cast)
	return &k
}

// addWorkloadParts sets the descriptor fields that only apply to kinds with a PodTemplate.
func (p *Parts[T]) addWorkloadParts(k *Kind, cast func(Object) *T) {
	if p.Selector != nil {
		k.Selector = func(obj Object) *metav1.LabelSelector { return p.Selector(cast(obj)) }
	}
	if p.Ended != nil {
		k.Ended = func(obj Object) bool { return p.Ended(cast(obj)) }
	}
	if p.Suspend != nil {
		k.Suspend = func(obj Object) **bool { return p.Suspend(cast(obj)) }
	}
	if p.Runs != nil {
		k.Runs = func(obj Object, pods []*corev1.Pod, now time.Time) ([]string, [][]string) {
			return p.Runs(cast(obj), pods, now)
		}
	}
	if p.Inherit != nil {
		k.Inherit = func(obj Object) { p.Inherit(cast(obj)) }
	}
	if p.WarnOnCreate != nil {
		k.WarnOnCreate = func(obj Object, earlier []*corev1.Event) []string { return p.WarnOnCreate(cast(obj), earlier) }
	}
	if p.WarnOnUpdate != nil {
		k.WarnOnUpdate = func(next, old Object, now time.Time) ([]string, error) {
			return p.WarnOnUpdate(cast(next), cast(old), now)
		}
	}
}

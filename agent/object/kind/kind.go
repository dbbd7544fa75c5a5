// Package kind owns what describes a kind of objects: the parts that a descriptor has, and
// what descriptors are written with. It knows no kind. The kinds are in the packages beside
// it, by their API group, and package object lists them.
package kind

import (
	"reflect"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	gvk "k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/skein-dev/skein/agent/object/schema"
)

// Group is the apiVersion of the kinds that Kubernetes does not have.
const Group = "skein.dev/v1"

// FormatReleased is the stored format of the first release: the least that a build reads
// that is a member of a cluster.
const FormatReleased = 4

// What the strings begin with by which objects are found, see package object.
const (
	IndexNode   = "node="
	IndexOwner  = "owner="
	IndexLabel  = "label:"
	IndexDigest = "digest="
	IndexAbout  = "about="
	IndexScales = "scales="

	IndexAddress = "address=" // of a Pod, among stated endpoints
)

// An Object is a pointer to the struct of a kind.
type Object interface {
	metav1.Object
	GetObjectKind() gvk.ObjectKind
}

// A Kind describes one sort of objects. Every part is given, or named in Without: a test
// demands it, so that nothing treats a new kind by a default that is wrong of it.
type Kind struct {
	Name       string // "Deployment"
	APIVersion string // "apps/v1"
	Singular   string // "deployment", as printed
	Plural     string // "deployments"
	Short      string // "deploy", empty if there is none
	Namespaced bool
	Internal   bool // never shown to people, except by verbs of its own
	Manifest   bool // people may create it from a manifest
	FreeName   bool // its name may have any letters that fit into a path, as that of a Role

	// Since is the stored format that brought the kind: it is written once every node
	// reads that.
	Since uint32
	// Restore orders kinds when a snapshot is restored; they are deleted the other way round.
	Restore RestoreOrder
	// Deletion says what becomes of an object that a person deletes.
	Deletion Deletion
	// OnDrain says what becomes of the Pods of an object when their node is drained.
	OnDrain Drain
	// Writer is the role that may change objects of the kind, see [Kind.Deletion] for who may
	// delete them.
	Writer Role
	// Awaits says whether a changed object takes time to get to what it asks for, which "apply"
	// and "wait" then show.
	Awaits Answer
	// Pods says how the Pods are that are made of its template. A kind without a template leaves it out.
	Pods PodTraits

	// Fields are the rules on what people may write beside metadata. Without them neither a
	// manifest nor a patch is taken.
	Fields []schema.Rule
	// Selectable are the fields that a field selector may name, beside name and namespace.
	Selectable []string
	// Columns are those of its table.
	Columns []Column

	Default     func(obj Object)                           // fills in what a person left out
	Validate    func(obj Object, p *schema.Problems)       // says what is wrong with it, metadata aside
	Immutable   func(next, old Object, p *schema.Problems) // says which fields have changed that must not
	Spec        func(obj Object) any                       // of which a change counts the generation on
	Status      func(next, old Object)                     // takes over what the cluster has written
	PodTemplate func(obj Object) PodTemplate               // what its Pods are made from
	Scale       func(obj Object) **int32                   // how many it asks for
	Index       func(obj Object) []string                  // by which it is found, beside owner and labels

	// Health says what "status" tells of an object. pods are those that it makes.
	Health func(obj Object, pods func() []*corev1.Pod) Health
	// Progress says how far an object is, for "apply" and "wait". pods are those that it makes,
	// the stopping ones too. A kind that is awaited has it, save Deployments: of them package
	// connect tells, with what it knows of their Revisions.
	Progress func(obj Object, pods []*corev1.Pod) Progress
	// Explain says in a sentence how an object is, and what wants explaining about it.
	Explain func(e *Explanation, obj Object, from Facts)
	// RestoreStatus takes over what must not be forgotten of a status when a snapshot is
	// restored: what has run to its end does not run again.
	RestoreStatus func(next, saved Object)

	// Only a kind with a PodTemplate has the following parts, or names them in Without.

	// Selector finds the Pods that an object controls itself.
	Selector func(obj Object) *metav1.LabelSelector
	// Ended tells whether an object has run to its end, and starts no container any more.
	Ended func(obj Object) bool
	// Suspend is the field spec.suspend, which a manifest that leaves it out does not take back.
	Suspend func(obj Object) **bool
	// Runs is a table of the times at which an object was to run, for "rollout history". pods are
	// those that it makes.
	Runs func(obj Object, pods []*corev1.Pod, now time.Time) (columns []string, rows [][]string)
	// TellCreated warns the person who makes an object. earlier are the events about objects of its
	// kind and name.
	TellCreated func(obj Object, earlier []*corev1.Event) []string
	// TellChanged warns the person who changes an object.
	TellChanged func(next, old Object, now time.Time) ([]string, error)

	// Inherit gives an object that is made without labels those of its template. It is no default: the
	// manifest does not name them, so it neither takes them back nor has the object pruned by them. It is optional.
	Inherit func(obj Object)

	// NewIn names the newest of what an object asks for that came after its kind, and the stored
	// format that brought it; 0: nothing. It is optional.
	NewIn func(obj Object) (format uint32, because string)
	// Preview says in a dry run what a person would else learn by waiting for the object, "" if
	// nothing. It is optional.
	Preview func(obj Object, now time.Time) string

	// Without names the parts that the kind does not have, separated by spaces.
	Without string
	// NoLabelIndex leaves owner and labels out of the index: of kinds that change often.
	NoLabelIndex bool

	Type    reflect.Type // of the struct
	New     func() Object
	Shallow func(Object) Object // a copy whose metadata may be set
	// DeepCopy makes to a copy of from that shares only strings with it; nil: the type has no such method.
	DeepCopy func(from, to Object)
}

// PodTraits say how the Pods of a kind are.
type PodTraits struct {
	Serve     Answer // they run until they are stopped, so that a Service may be meant for them
	RollOut   Answer // "rollout restart" replaces them
	Adopted   Answer // a Pod without an owner that Selector matches becomes one of them
	NamedOnce Answer // an exclusive one excludes only Pods of its own name, not its siblings
}

// An Answer is yes or no, and nothing before it was given.
type Answer uint8

// The answers.
const (
	Yes Answer = iota + 1
	No
)

// RestoreOrder is the place of a kind among those that are restored from a snapshot.
type RestoreOrder uint8

// Kinds that others need are restored first, and deleted last.
const (
	RestoreFirst RestoreOrder = iota + 1 // what others are in: Namespaces
	RestoreEarly                         // what Pods read: a Deployment before its ConfigMap would be rolled out twice
	RestoreLast
	RestoreNever // the cluster makes it
)

// Deletion says what becomes of an object that a person deletes.
type Deletion uint8

// What becomes of it.
const (
	DeleteAtOnce   Deletion = iota + 1
	DeleteOwned             // with all that it owns, Pods in order
	DeleteInOrder           // its node stops it first
	DeleteContents          // the leader empties it first
	DeleteRefused           // people do not delete it
)

// Drain says what becomes of the Pods that an object controls when their node is drained. Of
// the kind Pod itself it is meant of those that nothing controls.
type Drain uint8

// What becomes of them.
const (
	DrainReplaces Drain = iota + 1 // others are made elsewhere: its controller has a workload.Planner
	DrainForces                    // nothing makes them again, so that a person has to insist
	DrainLeaves                    // they belong to that node, and stay
	DrainNothing                   // it controls no Pods
)

// Health is how an object is, for a person who looks at the whole cluster.
type Health struct {
	Wanted   int      // Pods that it wants to be ready
	Problems []string // what is not as wanted, in sentences that name the object
	Notes    []string // what may be as wanted, and a person may want to know
}

// A Progress is how far an object is on its way to what it asks for.
type Progress struct {
	Summary string // in short: "2 of 3 ready"; empty while nobody has acted on what is asked for
	Done    bool   // it is as it asks for
	Failure string // why it never will be, in a sentence; empty if it may
	// RolledBack says of a failure that the revision before runs in its place.
	RolledBack bool
}

// A Matter is one thing about an object that wants explaining.
type Matter struct {
	About string    `json:"about"` // waiting, restarts, moved, placed, start, rollback …
	At    time.Time `json:"at"`    // when it came about, or now of what lasts
	Title string    `json:"title"` // the question, and its answer in short
	Lines []string  `json:"lines,omitempty"`
}

// A Role is what somebody must be to change an object.
type Role string

// The roles that change objects.
const (
	RoleEdit  Role = "edit"
	RoleAdmin Role = "admin"
	RoleNone  Role = "none" // the cluster alone writes it
)

// A PodTemplate is what Pods are made from. It belongs to the object, and may be changed.
type PodTemplate struct {
	Path string // "spec.template", empty of a Pod itself
	Meta *metav1.ObjectMeta
	Spec *corev1.PodSpec
}

// WithoutParts is what kinds lack that no person writes and no table shows.
const WithoutParts = "Fields Selectable Columns Default Validate Immutable Spec Status PodTemplate Scale Index Health Explain RestoreStatus"

// WithoutRuns is what kinds with a PodTemplate lack that do not run to an end.
const WithoutRuns = "Ended Suspend Runs TellCreated TellChanged"

// Parts are those parts of a kind that take its own type.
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
	NewIn         func(*T) (format uint32, because string)
	Preview       func(obj *T, now time.Time) string

	Selector    func(*T) *metav1.LabelSelector
	Ended       func(*T) bool
	Suspend     func(*T) **bool
	Inherit     func(*T)
	Runs        func(obj *T, pods []*corev1.Pod, now time.Time) (columns []string, rows [][]string)
	TellCreated func(obj *T, earlier []*corev1.Event) []string
	TellChanged func(next, old *T, now time.Time) ([]string, error)
}

// New returns the descriptor of the kind whose objects are of the type T.
func New[T any, P interface {
	*T
	Object
}](k Kind, p Parts[T]) *Kind {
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
	of := func(obj Object) *T { return (*T)(obj.(P)) }
	type copier interface{ DeepCopyInto(*T) }
	if _, can := k.New().(copier); can {
		k.DeepCopy = func(from, to Object) { from.(copier).DeepCopyInto(of(to)) }
	}
	for _, c := range p.Columns {
		k.Columns = append(k.Columns, Column{Name: c.Name, Wide: c.Wide, Cell: func(obj Object, opt *TableOptions) string { return c.Cell(of(obj), opt) }})
	}
	if p.Default != nil {
		k.Default = func(obj Object) { p.Default(of(obj)) }
	}
	if p.Validate != nil {
		k.Validate = func(obj Object, to *schema.Problems) { p.Validate(to, of(obj)) }
	}
	if p.Immutable != nil {
		k.Immutable = func(next, old Object, to *schema.Problems) { p.Immutable(of(next), of(old), to) }
	}
	if p.Spec != nil {
		k.Spec = func(obj Object) any { return p.Spec(of(obj)) }
	}
	if p.Status != nil {
		k.Status = func(next, old Object) { p.Status(of(next), of(old)) }
	}
	if p.PodTemplate != nil {
		k.PodTemplate = func(obj Object) PodTemplate { return p.PodTemplate(of(obj)) }
	}
	if p.Scale != nil {
		k.Scale = func(obj Object) **int32 { return p.Scale(of(obj)) }
	}
	if p.Index != nil {
		k.Index = func(obj Object) []string { return p.Index(of(obj)) }
	}
	if p.Health != nil {
		k.Health = func(obj Object, pods func() []*corev1.Pod) Health { return p.Health(of(obj), pods) }
	}
	if p.Progress != nil {
		k.Progress = func(obj Object, pods []*corev1.Pod) Progress { return p.Progress(of(obj), pods) }
	}
	if p.Explain != nil {
		k.Explain = func(e *Explanation, obj Object, from Facts) { p.Explain(e, of(obj), from) }
	}
	if p.NewIn != nil {
		k.NewIn = func(obj Object) (uint32, string) { return p.NewIn(of(obj)) }
	}
	if p.Preview != nil {
		k.Preview = func(obj Object, now time.Time) string { return p.Preview(of(obj), now) }
	}
	if p.RestoreStatus != nil {
		k.RestoreStatus = func(next, saved Object) { p.RestoreStatus(of(next), of(saved)) }
	}
	p.addWorkloadParts(&k, of)
	return &k
}

// addWorkloadParts gives a descriptor the parts that only kinds with a PodTemplate have.
func (p *Parts[T]) addWorkloadParts(k *Kind, of func(Object) *T) {
	if p.Selector != nil {
		k.Selector = func(obj Object) *metav1.LabelSelector { return p.Selector(of(obj)) }
	}
	if p.Ended != nil {
		k.Ended = func(obj Object) bool { return p.Ended(of(obj)) }
	}
	if p.Suspend != nil {
		k.Suspend = func(obj Object) **bool { return p.Suspend(of(obj)) }
	}
	if p.Runs != nil {
		k.Runs = func(obj Object, pods []*corev1.Pod, now time.Time) ([]string, [][]string) {
			return p.Runs(of(obj), pods, now)
		}
	}
	if p.Inherit != nil {
		k.Inherit = func(obj Object) { p.Inherit(of(obj)) }
	}
	if p.TellCreated != nil {
		k.TellCreated = func(obj Object, earlier []*corev1.Event) []string { return p.TellCreated(of(obj), earlier) }
	}
	if p.TellChanged != nil {
		k.TellChanged = func(next, old Object, now time.Time) ([]string, error) { return p.TellChanged(of(next), of(old), now) }
	}
}

package request

import (
	"time"

	"k8s.io/apiserver/pkg/authentication/user"

	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/ownership"
	"github.com/skein-dev/skein/agent/store/internal/reject"
	"github.com/skein-dev/skein/consensus/state"
)

// A Writer identifies the author of a change.
type Writer struct {
	Name    string    // recorded in managedFields
	User    user.Info // sent to webhooks
	Account bool      // the writer is a ServiceAccount, as operators are
	// InOperation is true for the steps of a project's own release or undo.
	InOperation bool
	// Can returns an error unless the writer may perform an action. If it is nil, every action is
	// denied.
	Can func(authz.Attributes) error
	// Limit, if not nil, returns an error unless the writer may request a change. old is nil for a new
	// object, and both are nil for a deletion. It does not apply to the changes that webhooks add.
	Limit func(key state.Key, old, next object.Object) error
	// Audit, if not nil, receives the violation of an object's Pod Security audit level. It is
	// called each time the change is planned.
	Audit func(key state.Key, violation string)

	Source Source
	Conventions
}

// Unrestricted is the Writer.Can of a writer that may do everything.
func Unrestricted(authz.Attributes) error { return nil }

// Cluster returns a Writer for a component of the cluster.
func Cluster(name string) Writer { return Writer{Name: name, Can: Unrestricted, Source: FromCluster} }

// From returns the writer with another source.
func (w Writer) From(source Source) Writer {
	w.Source = source
	return w
}

// A Source is the way in which a change reaches the store. It determines the change's exemptions.
type Source int

// The zero Source has no exemptions.
const (
	FromCommand    Source = iota // a command or the dashboard
	FromKubernetes               // the Kubernetes API
	FromRestore                  // a snapshot or a backup
	FromActivation               // "skein auth activate"
	FromShutdown                 // the handover of a host that shuts down
	FromCluster                  // a controller, or the bookkeeping of a command
	FromPrecheck
)

// A rule is a part of admission from which a Source can be exempt.
type rule int

// The rules that have exemptions.
const (
	RuleWebhooks   rule = 1 << iota // includes admission policies
	RuleMutations                   // the steps in mutations, and the warnings
	RulePolicies                    // checks that a saved object may predate, such as LimitRanges
	RuleActivation                  // only the store decides whether a binding, a policy or a Pod Security label is active
	RuleCapacity                    // the limit on the size of the state
	RuleOperations                  // no write interferes with the operation of a project
)

// exemptions lists the rules that each Source skips. The webhook reference lists them for users.
var exemptions = map[Source]rule{
	FromKubernetes: RuleWebhooks, // Kubernetes' handlers have called them, in the version of the request
	FromRestore:    RuleWebhooks | RuleMutations | RulePolicies | RuleActivation | RuleCapacity,
	FromActivation: RuleActivation,
	FromShutdown:   RuleWebhooks | RuleCapacity, // the host does not wait
	FromCluster:    RuleWebhooks | RuleCapacity | RuleOperations,
	FromPrecheck:   RuleWebhooks, // the request has already failed
}

// Exempt reports whether the writer's Source skips a rule.
func (w Writer) Exempt(r rule) bool { return exemptions[w.Source]&r != 0 }

// Conventions selects the behavior that the clients of an API expect. The zero value is that of
// skein's own API.
type Conventions struct {
	MountAPIToken      bool // new workloads get an API token and read their configuration live
	KubernetesRollouts bool // see [apps.FollowsKubernetes]; a checksum annotation replaces restart hints
	AllowMissingOwners bool
	LimitSize          bool // built-in kinds are subject to the limit on the size of a row
	ProtectNamespaces  bool // default, kube-system and kube-public cannot be deleted
	WarnOnUpdate       bool // a change to the spec repeats the warnings about the whole object
	SeparateRequests   bool // each object of a file has its own request, so more writes or deletions may follow
	KubectlHints       bool
	RejectOverQuota    bool // a new Pod that exceeds a quota is rejected instead of waiting
}

// KubernetesConventions are those of the Kubernetes API.
var KubernetesConventions = Conventions{
	MountAPIToken: true, KubernetesRollouts: true, AllowMissingOwners: true,
	LimitSize: true, ProtectNamespaces: true, WarnOnUpdate: true, SeparateRequests: true, KubectlHints: true,
	RejectOverQuota: true,
}

// Manager returns the field manager of a change at a time. whole is true if the change describes the
// whole object.
func (w Writer) Manager(whole bool, now time.Time) ownership.Writer {
	return ownership.Writer{Name: w.Name, Whole: whole, Time: now}
}

// Check returns an error unless the writer may perform an action.
func (w Writer) Check(a authz.Attributes) error {
	if w.Can == nil {
		return reject.Denied(reject.Errorf(reject.Forbidden, "", "the writer has no permissions"))
	}
	if err := w.Can(a); err != nil {
		return reject.Denied(err)
	}
	return nil
}

// CheckApply returns an error unless the writer may create an object, or change it if it exists.
func CheckApply(by Writer, key state.Key, exists bool) error {
	if exists {
		return by.Check(authz.OnKey("patch", key))
	}
	return by.Check(authz.OnKey("create", key))
}

// ChangePodPolicy is the permission to change the host access that a namespace allows. An empty
// name stands for all namespaces.
func ChangePodPolicy(namespace string) authz.Attributes {
	return authz.Action("update", authz.APIGroup, authz.ResourcePodPolicies).In("", namespace)
}

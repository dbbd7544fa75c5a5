package store

import (
	"context"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/crd"
	"github.com/skein-dev/skein/agent/object/quota"
	"github.com/skein-dev/skein/agent/store/internal/claims"
	"github.com/skein-dev/skein/agent/store/internal/lookup"
	"github.com/skein-dev/skein/agent/store/internal/quotas"
	"github.com/skein-dev/skein/agent/store/internal/reject"
	"github.com/skein-dev/skein/agent/store/internal/request"
	"github.com/skein-dev/skein/agent/store/internal/secrets"
	"github.com/skein-dev/skein/agent/store/internal/workloads"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// The rules share these types with the callers of a Store, so packages below both define them.
type (
	// A Writer identifies the author of a change.
	Writer = request.Writer
	// A Source is the way in which a change reaches the store.
	Source = request.Source
	// Conventions selects the behavior that the clients of an API expect.
	Conventions = request.Conventions

	// A Change is the requested change to one object.
	Change = request.Change
	// Options controls how changes are committed.
	Options = request.Options
	// DeleteOptions controls how an object is deleted.
	DeleteOptions = request.DeleteOptions
	// ApplyOptions controls how manifests are applied.
	ApplyOptions = request.ApplyOptions
	// A PlannedCopy is a copy that the client creates or fills after a dry run.
	PlannedCopy = request.PlannedCopy

	// A Result is the outcome of a request for one object.
	Result = request.Result
	// Applied is the result of applying a set of manifests.
	Applied = request.Applied

	// An Error is a rejected request. Nothing was changed.
	Error = reject.Error
	// A Reason is a machine-readable cause of a rejected request.
	Reason = reject.Reason
)

// Values of Writer.Source.
const (
	FromCommand    = request.FromCommand
	FromKubernetes = request.FromKubernetes
	FromRestore    = request.FromRestore
	FromShutdown   = request.FromShutdown
	FromCluster    = request.FromCluster
)

// Values of Result.Action, in addition to those in package manifest.
const (
	Follows = request.Follows
	Pruned  = request.Pruned
	Deleted = request.Deleted
)

// Values of Error.Reason.
const (
	Invalid          = reject.Invalid
	NotFound         = reject.NotFound
	NoNamespace      = reject.NoNamespace
	AlreadyExists    = reject.AlreadyExists
	Conflict         = reject.Conflict
	Busy             = reject.Busy
	Refused          = reject.Refused
	Forbidden        = reject.Forbidden
	Exhausted        = reject.Exhausted
	MethodNotAllowed = reject.MethodNotAllowed
	TooManyRequests  = reject.TooManyRequests
	TooLarge         = reject.TooLarge
)

// ErrNoSealer is returned when this node cannot read or write Secrets.
var ErrNoSealer = secrets.ErrNoSealer

// KubernetesConventions are those of the Kubernetes API.
var KubernetesConventions = request.KubernetesConventions

// Unrestricted is the Writer.Can of a writer that may do everything.
func Unrestricted(a authz.Attributes) error { return request.Unrestricted(a) }

// Cluster returns a Writer for a component of the cluster.
func Cluster(name string) Writer { return request.Cluster(name) }

// NotFoundError returns the error for a missing object. name is the name that the caller requested.
func NotFoundError(kind object.Kind, namespace, name string) *Error {
	return reject.NotFoundError(kind, namespace, name)
}

// Cause returns the text of an error without the assurance that nothing was changed, for callers
// that report the error as part of a larger operation.
func Cause(err error) string { return reject.Cause(err) }

// IsUnusedNamespace reports whether row is a namespace that exists only because Kubernetes has it.
func IsUnusedNamespace(row *state.Row) bool { return lookup.IsUnusedNamespace(row) }

// The leader's controllers commit their own transactions, and apply these rules themselves.

// ApplyAccount completes a new Pod of a workload from its ServiceAccount.
func ApplyAccount(st *state.Store, z *authz.Authorizer, pod *corev1.Pod, workload metav1.Object) {
	workloads.ApplyAccount(st, z, pod, workload)
}

// EndAccountWait completes a Pod from the ServiceAccount that it waited for.
func EndAccountWait(st *state.Store, pod *corev1.Pod) { workloads.EndAccountWait(st, pod) }

// ApplyRuntimeClass completes the spec of a new Pod from its RuntimeClass, or returns why the Pod
// is refused.
func ApplyRuntimeClass(st *state.Store, spec *corev1.PodSpec) error {
	return workloads.ApplyRuntimeClass(st, spec)
}

// CheckCounts rejects operations that would exceed an object count quota. It returns guard
// operations to add to the transaction.
func CheckCounts(st *state.Store, ops []*logv1.Op) (guards []*logv1.Op, err error) {
	return quotas.CheckCounts(st, ops)
}

// Counted returns a namespace's usage of a quota entry that counts objects.
func Counted(st *state.Store, c quota.Count, namespace string) int64 {
	return quotas.Counted(st, c, namespace)
}

// PlanRemoval returns the operations that delete the object in a row of any kind. The first one
// applies to that row. There are no operations if the deletion has already been requested.
func (s *Store) PlanRemoval(row *state.Row, opt DeleteOptions) ([]*logv1.Op, error) {
	return s.removal.PlanRemoval(row, opt)
}

// PlanFinalized returns the operations that remove the row of an object that has lost its last
// finalizer.
func (s *Store) PlanFinalized(row *state.Row) ([]*logv1.Op, error) {
	return s.removal.PlanFinalized(row)
}

// RemoveEndpoints returns ops with the removal of the Endpoints of each Service that ops remove. It
// skips those for which keep returns true. keep may be nil.
func (s *Store) RemoveEndpoints(ops []*logv1.Op, keep func(state.Key) bool) []*logv1.Op {
	return s.removal.RemoveEndpoints(ops, keep)
}

// OwnerKeys is like [object.OwnerKeys], but includes custom kinds. It returns nil for a built-in
// owner, which always exists.
func (s *Store) OwnerKeys(ref *metav1.OwnerReference, namespace string) []state.Key {
	return s.owners.OwnerKeys(ref, namespace)
}

// The APIs use these rules outside of a write.

// Unsealed returns row with its values decrypted if it is a Secret, and unchanged otherwise. The
// result must not be retained, logged or written.
func (s *Store) Unsealed(row *state.Row) (*state.Row, error) { return s.secrets.Unsealed(row) }

// ReadCustom returns the custom objects in rows as a client sees them in one version.
func (s *Store) ReadCustom(ctx context.Context, def *crd.Definition, version string, rows ...*state.Row) ([]*unstructured.Unstructured, error) {
	return s.kindRules.ReadCustom(ctx, def, version, rows...)
}

// WithUsage returns a ResourceQuota row with the namespace's current usage filled in. Other rows
// are returned unchanged.
func (s *Store) WithUsage(row *state.Row) *state.Row { return s.quotas.WithUsage(row) }

// CheckNotRevisionCopy rejects changing or deleting a Revision's copy of a ConfigMap or Secret. row
// may be nil.
func (s *Store) CheckNotRevisionCopy(row *state.Row) error {
	return s.removal.CheckNotRevisionCopy(row)
}

// CheckOperation returns the error that a user's change of an object would get because of its project's
// operation. It is for changes outside the store, such as those of the files in a claim.
func (s *Store) CheckOperation(key state.Key) error { return s.projects.CheckOperation(key) }

// InUseWarning describes how deleting a ConfigMap or Secret affects the workloads that use it, or
// returns "". A workload is ignored if the deleting function returns true for its key.
func (s *Store) InUseWarning(key state.Key, deleting func(state.Key) bool) (string, error) {
	return s.workloads.InUseWarning(key, deleting)
}

// AdmitConnection calls the webhooks for a stream to a Pod. options is the Kubernetes API's
// description of the stream, such as a PodExecOptions.
func (s *Store) AdmitConnection(ctx context.Context, by Writer, pod state.Key, subresource string, options runtime.Object) error {
	return s.hooks.AdmitConnection(ctx, by, pod, subresource, options)
}

// A SharedWrite is a claim that several replicas of a workload would write to.
type SharedWrite = claims.SharedWrite

// SharedWrites returns the claims that the replicas of a workload share. The objects in pending take
// precedence over stored ones.
func SharedWrites(st *state.Store, workload object.Object, pending []object.Object) ([]SharedWrite, error) {
	return claims.SharedWrites(st, workload, pending)
}

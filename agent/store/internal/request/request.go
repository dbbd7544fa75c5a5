// Package request describes a request on its way through the write path: who writes, the changes, and
// what the stages have found out about them. It is the input of every rule.
package request

import (
	"context"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// A Change is the requested change to one object. Its functions are called again after a conflict.
type Change struct {
	Key       state.Key
	Expect    uint64 // required version; 0 means any
	MustExist bool   // a missing object is an error
	// Subresource is the Pod subresource through which the change is made, or empty. See
	// [manifest.IsPodSubresource].
	Subresource string

	// Edit returns the desired object, or nil to leave it as it is. live is a decrypted copy that
	// Edit may modify, or nil if the object does not exist.
	Edit func(live object.Object) (object.Object, error)
	// Delete, if not nil, deletes the object instead.
	Delete *DeleteOptions
	// Also, if not nil, returns the consequences of the change for other rows. It is called once
	// the change has passed admission, and its operations are part of the same transaction.
	Also func(*Result) ([]*logv1.Op, error)

	// Draft replaces Edit for the changes that the store itself describes, such as merges and patches.
	Draft func(context.Context, *Write) error
}

// Options controls how changes are committed.
type Options struct {
	DryRun bool // run all checks but do not commit
	// IgnoreFailedWebhooks turns a failed call into a warning. A refusal still counts.
	IgnoreFailedWebhooks bool
}

// ApplyOptions controls how manifests are applied. The zero value creates or updates objects.
type ApplyOptions struct {
	Create bool // fail if an object already exists
	Force  bool // overwrite fields that other commands have set
	DryRun bool // do not commit
	Diff   bool // like DryRun, and report differences and conflicts
	Allow  bool // grant namespaces the host access that their Pods request
	// Prune, if not nil, deletes objects that earlier manifests created and that these manifests
	// omit. Only objects whose labels it returns true for are deleted.
	Prune func(labels map[string]string) bool
	// Remove deletes these objects too, if they exist.
	Remove []state.Key
	// Copy makes a dry run apply the rules for copies to a project that may not be one yet.
	Copy PlannedCopy
}

// Applied is the result of applying a set of manifests.
type Applied struct {
	Results []Result
	Objects []object.Object // resulting objects, with Secret values unencrypted
	Skipped int             // number of manifests skipped because the cluster generates their objects
}

// DeleteOptions controls how an object is deleted.
type DeleteOptions struct {
	Grace *int64 // termination grace period for Pods, in seconds; nil uses each Pod's own
	// Propagation determines what happens to the object's dependents. If it is empty, the object's
	// finalizers decide, and then Kubernetes' default for the kind.
	Propagation metav1.DeletionPropagation
	UID         string // if set, the object must have this UID
	// Direct skips the kind's own rules for deletion. It is for the commands that manage one kind,
	// and that handle the consequences in Change.Also.
	Direct bool
}

// A PlannedCopy is a copy that the client creates or fills after a dry run.
type PlannedCopy struct{ Project, Source string }

// A Result is the outcome of a request for one object.
type Result struct {
	Key        state.Key
	UID        string // set for deletions
	Action     string // a manifest action such as manifest.Created, or one of the constants below
	Version    uint64
	Generation int64
	Settles    bool     // the change takes effect asynchronously
	Diff       string   // set only if a diff was requested
	Conflicts  []string // fields that other writers have set and that would be overwritten; set only with a diff
	Warnings   []string // effects that the user may not intend
	// Object is the resulting object, also in a dry run. Secret values are unencrypted.
	Object object.Object
	Gone   bool // the row was removed, and Object is its last state
}

// Values of Result.Action, in addition to those in package manifest.
const (
	Follows = "follows" // the object uses a ConfigMap or Secret that changed
	Pruned  = "pruned"  // the object is no longer in any manifest
	Deleted = "deleted"
)

package cluster

import (
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/kind"
)

const (
	// KindProjectCopy is the name of the kind ProjectCopy.
	KindProjectCopy = "ProjectCopy"
)

// ProjectCopyKind describes ProjectCopies.
func ProjectCopyKind() *kind.Kind {
	k := internalKind(KindProjectCopy, "projectcopies")

	return kind.New(k, kind.Parts[ProjectCopy]{})
}

// A ProjectCopy records that the namespace with the same name is a copy of another project. Only this
// record isolates a namespace or lets it expire. Users cannot write it, and no backup contains it. It
// outlives the namespace until everything else of the copy is removed.
type ProjectCopy struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata,omitempty"`

	Source       string `json:"source"`
	NamespaceUID string `json:"namespaceUID"`
	// OwnsNamespace means that the namespace was created for the copy, and expires with it.
	OwnsNamespace bool `json:"ownsNamespace,omitempty"`
	// SourceUID, if set, is the UID of the source's namespace, whose tokens then cover the copy too.
	SourceUID string `json:"sourceUID,omitempty"`
	// AllowEgress lets the Pods connect to everything but the source's Pods.
	AllowEgress bool `json:"allowEgress,omitempty"`

	Expiry  *CopyExpiry `json:"expiry,omitempty"`  // nil if the copy does not expire
	Expired bool        `json:"expired,omitempty"` // its removal has started, and cannot be stopped

	// Unfilled lists the claims that await the source's data. No Pod may use them.
	Unfilled []string `json:"unfilled,omitempty"`
	// Pending lists the volumes that a node may have although no PersistentVolume names them.
	Pending []PendingVolume `json:"pending,omitempty"`

	Hosts  []string `json:"hosts,omitempty"`  // for which the copy has had a certificate
	Images []string `json:"images,omitempty"` // shared images that were built for the copy
}

// A CopyExpiry is the lifetime of a copy. The leader counts it down on its monotonic clock, because a
// wall clock may be set a year ahead by mistake.
type CopyExpiry struct {
	// ID changes whenever a user sets the lifetime.
	ID string `json:"id"`
	// Remaining is the time that was left at the last write. A new leader continues from it.
	Remaining time.Duration `json:"remaining"`
	// At is an estimate for display.
	At metav1.Time `json:"at"`
}

// A PendingVolume is a volume that is being filled for a claim of a copy.
type PendingVolume struct {
	Claim string `json:"claim"`
	ID    string `json:"id"`
	Node  string `json:"node"`
}

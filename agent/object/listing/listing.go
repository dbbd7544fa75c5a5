// Package listing defines the kind from which the nodes answer on discovery sockets.
package listing

import (
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/internal/project/discovery"
)

const (
	// KindListing is the name of the kind of Listings.
	KindListing = "ProjectListing"
	// Name is the name of every Listing.
	Name = "project"
)

// A Listing has the services of a Compose project, as a proxy must see them. The leader maintains one
// for each namespace that a discovery socket lists, and all nodes store it.
type Listing struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata,omitempty"`

	// Visible has the sorted namespaces that this namespace's own socket lists, and is empty without a
	// grant. The leader adds a namespace only after it has written that one's Listing.
	Visible []string `json:"visible,omitempty"`
	// Logs means that this namespace's own socket serves the logs of the Visible ones.
	Logs     bool      `json:"logs,omitempty"`
	Services []Service `json:"services,omitempty"` // sorted by name
}

// A Service stands for all Pods of a workload, so it does not change when they are replaced.
type Service struct {
	Name       string                `json:"name"` // the workload's label "app"
	Containers []discovery.Container `json:"containers"`
	Created    int64                 `json:"created"` // in Unix seconds

	// Address is the cluster IP that forwards all ports. On the host's network, it is the node's address.
	Address string `json:"address,omitempty"`
	// Replicas is 0 if the service is stopped.
	Replicas int32  `json:"replicas,omitempty"`
	Health   Health `json:"health"`
}

// Health is the state of a health check, in Docker's words.
type Health string

// The values of Health.
const (
	Starting  Health = "starting"
	Healthy   Health = "healthy"
	Unhealthy Health = "unhealthy"
)

// Kind describes Listings.
func Kind() *kind.Kind {
	return kind.New(kind.Kind{
		Name: KindListing, APIVersion: kind.Group, Namespaced: true, Internal: true, NoLabelIndex: true,
		Restore: kind.RestoreNever, Deletion: kind.DeleteRefused, Writer: kind.RoleNone, Awaits: kind.No, OnDrain: kind.DrainNothing,
		Without: kind.WithoutParts,
	}, kind.Parts[Listing]{})
}

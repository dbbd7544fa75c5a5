// Package dnszone defines the kind DNSZone: a zone at a DNS provider in which the cluster keeps the
// records of its hosts and answers ACME challenges. Package zones looks zones up.
package dnszone

import (
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/kind"
)

// KindName is the name of the kind.
const KindName = "DNSZone"

// Kind describes DNSZones. The kind is internal, so only DNSService can change where a token is sent.
func Kind() *kind.Kind {
	return kind.New(kind.Kind{
		Name: KindName, APIVersion: kind.Group, Internal: true, NoLabelIndex: true,
		Restore: kind.RestoreNever, Deletion: kind.DeleteRefused, Writer: kind.RoleNone, Awaits: kind.No, OnDrain: kind.DrainNothing,
		Without: kind.WithoutParts,
	}, kind.Parts[DNSZone]{})
}

// A DNSZone is named after its zone: in lowercase ASCII, without a trailing dot.
type DNSZone struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata,omitempty"`
	Spec              Spec   `json:"spec"`
	Status            Status `json:"status,omitzero"`
}

// AllNamespaces in Spec.Namespaces lets every namespace use the zone.
const AllNamespaces = "*"

// Spec holds the settings of a zone that are not secret.
type Spec struct {
	Provider     string `json:"provider"`           // cloudflare, hetzner or rfc2136
	Endpoint     string `json:"endpoint,omitempty"` // the API's URL, or the name server's HOST:PORT
	KeyName      string `json:"keyName,omitempty"`  // of the TSIG key
	KeyAlgorithm string `json:"keyAlgorithm,omitempty"`
	Secret       string `json:"secret"` // in the system namespace; holds the token

	// Namespaces lists the namespaces whose hosts get records and certificates through the zone.
	Namespaces []string        `json:"namespaces"`
	TTL        metav1.Duration `json:"ttl"`
	// CertificatesOnly means that the zone only answers ACME challenges.
	CertificatesOnly bool `json:"certificatesOnly,omitempty"`
	// Private publishes the addresses at which the nodes reach each other, even if they have public ones.
	Private bool `json:"private,omitempty"`
	// APIName is a name in the zone that points at the cluster's API.
	APIName string `json:"apiName,omitempty"`

	// Paused is set by a restore, because the original cluster may still serve the names. The
	// cluster changes no A or AAAA records in a paused zone.
	Paused bool `json:"paused,omitempty"`
	// Deleting makes the leader delete the cluster's records, and then the DNSZone.
	Deleting bool `json:"deleting,omitempty"`
	// Revision increases with every request of an administrator, and makes the leader check all names.
	Revision int64 `json:"revision,omitempty"`
	// TakeOver is the Revision of the last request to take over the names that other clusters have
	// marked. A request is carried out once, so that two clusters never take turns.
	TakeOver int64 `json:"takeOver,omitempty"`
	// Replaced lists the records that administrators have replaced, oldest first, so that they can
	// put them back. It affects nothing.
	Replaced []Replacement `json:"replaced,omitempty"`
}

// A Replacement holds the records that a name had before the cluster took it.
type Replacement struct {
	Name    string      `json:"name"`
	Time    metav1.Time `json:"time"`
	Records []string    `json:"records"` // as lines of a zone file
}

// Status is the leader's record of the zone.
type Status struct {
	// Revision is the last Spec.Revision for which the leader has checked every name.
	Revision int64 `json:"revision,omitempty"`
	// Names is sorted. A name is listed before it is marked, and until its marker is deleted, because
	// providers cannot search for markers.
	Names []Name `json:"names,omitempty"`
	// Nodes lists the nodes that are in the records or have recently left them, sorted by name.
	Nodes []Node `json:"nodes,omitempty"`
	// Error is why the provider cannot be used. It can contain the endpoint, so only administrators
	// may see it.
	Error string `json:"error,omitempty"`
	// Rejected means that Error lasts until an administrator replaces the token.
	Rejected     bool        `json:"rejected,omitempty"`
	FailingSince metav1.Time `json:"failingSince,omitzero"`
}

// A Name is the state of one name's records.
type Name struct {
	Name      string   `json:"name"`
	Addresses []string `json:"addresses,omitempty"` // as last published; sorted
	Conflict  Conflict `json:"conflict,omitempty"`
	Detail    string   `json:"detail,omitempty"` // the values of the conflicting records, or the provider's error

	// If Conflict is Failed, these fields may give a cause that applies only to this name. They are
	// not Conflicts, because earlier releases would not report those.
	Refused   bool   `json:"refused,omitempty"`   // the provider refuses requests for the name
	ChildZone string `json:"childZone,omitempty"` // the zone to which the name is delegated
}

// A Conflict is a reason why the cluster does not manage a name.
type Conflict string

// The conflicts.
const (
	Unmarked     Conflict = "Unmarked"     // the name has addresses but no marker
	Alias        Conflict = "Alias"        // the name has a CNAME record
	OtherCluster Conflict = "OtherCluster" // another cluster has marked the name
	Failed       Conflict = "Failed"       // the provider fails for this name
)

// A Node is the history of one node in the records.
type Node struct {
	Name string `json:"name"`
	// Published means that a record may point at the node.
	Published bool `json:"published,omitempty"`
	// CachedUntil is when resolvers have forgotten the last record that pointed at the node.
	CachedUntil metav1.Time `json:"cachedUntil,omitzero"`
	// Failures counts the node's recent failures, and Down means that the last one has not ended.
	Failures int  `json:"failures,omitempty"`
	Down     bool `json:"down,omitempty"`
	// QuietUntil is when a node that has recovered may return to the records.
	QuietUntil metav1.Time `json:"quietUntil,omitzero"`
}

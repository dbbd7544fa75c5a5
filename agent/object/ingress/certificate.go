package ingress

import (
	"crypto/sha256"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/schema"
	"github.com/skein-dev/skein/internal/network/route"
)

// AnnotationRenew on a TLSCertificate requests a new certificate whenever its value changes.
const AnnotationRenew = "skein.dev/renew"

// A TLSCertificate is the certificate that the cluster maintains for one host name. It can be
// rebuilt from its Secret, so it is not restored from backups.
type TLSCertificate struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata,omitempty"`
	Spec              TLSCertificateSpec   `json:"spec"`
	Status            TLSCertificateStatus `json:"status,omitzero"`
}

// DeepCopyObject implements runtime.Object.
func (c *TLSCertificate) DeepCopyObject() runtime.Object {
	out := *c
	c.ObjectMeta.DeepCopyInto(&out.ObjectMeta)
	s := &out.Status
	s.Orders = slices.Clone(s.Orders)
	s.Addresses = slices.Clone(s.Addresses)
	s.Advice = slices.Clone(s.Advice)
	s.Records = slices.Clone(s.Records)
	if s.Challenge != nil {
		s.Challenge = new(*s.Challenge)
	}
	return &out
}

// TLSCertificateSpec is the specification of a TLSCertificate. The leader derives it from the Site.
type TLSCertificateSpec struct {
	Host      string `json:"host"`                // route.AnyHost for the router's default certificate
	Issuer    Issuer `json:"issuer"`              // IssuerACME or IssuerLocal
	Directory string `json:"directory,omitempty"` // URL of the CA, for IssuerACME
	// Unused means that no Site requests the certificate. The certificate is kept until it expires,
	// so that recreating an Ingress does not require a new order.
	Unused bool `json:"unused,omitempty"`
}

// TLSCertificateStatus describes the current certificate and the order in progress.
type TLSCertificateStatus struct {
	// Secret is the "namespace/name" of the certificate and its key. It is empty until one is issued.
	Secret    string      `json:"secret,omitempty"`
	Serial    string      `json:"serial,omitempty"`
	Directory string      `json:"directory,omitempty"` // the CA that issued it; empty for the local CA
	NotBefore metav1.Time `json:"notBefore,omitzero"`
	NotAfter  metav1.Time `json:"notAfter,omitzero"`
	RenewTime metav1.Time `json:"renewTime,omitzero"`
	// CA is the PEM certificate of the local CA. It is set if the local CA issued the certificate.
	CA string `json:"ca,omitempty"`

	// RenewRequest is the last value of AnnotationRenew that the leader has acted on.
	RenewRequest string     `json:"renewRequest,omitempty"`
	Ordering     bool       `json:"ordering,omitempty"`
	Challenge    *Challenge `json:"challenge,omitempty"`
	// Records lists the TXT records of DNS challenges. A record is listed before it is added and
	// until it is removed, so that the next leader can remove it.
	Records []ChallengeRecord `json:"records,omitempty"`
	// Waiting is what the DNS challenge in progress is waiting for.
	Waiting string `json:"waiting,omitempty"`
	// ChallengeType is the type that last succeeded. The next order tries it first.
	ChallengeType string `json:"challengeType,omitempty"`
	// Orders lists the recent orders that count toward rate limits, oldest first.
	Orders []Order `json:"orders,omitempty"`
	// Settings is a hash of the Router settings and DNS zones that the last attempt used.
	Settings string `json:"settings,omitempty"`

	// Error is the reason why the last attempt failed. It is cleared when an order succeeds.
	Error    string `json:"error,omitempty"`
	Failures int    `json:"failures,omitempty"` // consecutive failed attempts
	// Postponed names the rate limit that delays an order that is due.
	Postponed   string      `json:"postponed,omitempty"`
	NextAttempt metav1.Time `json:"nextAttempt,omitzero"`
	// RetryAfter is the time before which the CA refuses orders. A user's renewal request does not
	// override it.
	RetryAfter metav1.Time `json:"retryAfter,omitzero"`
	// Addresses are the addresses that Host resolved to before the last order.
	Addresses []netip.Addr `json:"addresses,omitempty"`
	// Advice describes the DNS records that may make validation fail.
	Advice []string `json:"advice,omitempty"`
}

// A Challenge is a pending ACME challenge, which every node answers. Its values are not secret.
type Challenge struct {
	Token            string `json:"token"`
	KeyAuthorization string `json:"keyAuthorization"`
}

// A ChallengeRecord is the TXT record of a DNS challenge. Its value is not secret.
type ChallengeRecord struct {
	Zone  string `json:"zone"`
	Name  string `json:"name"`
	Value string `json:"value"`
	// Error is the reason why the record could not be removed.
	Error string `json:"error,omitempty"`
}

// An Order records an ACME order. Each stage is recorded before it starts, so an order that a
// leader did not finish still counts toward the rate limits.
type Order struct {
	Time      metav1.Time `json:"time"`
	Directory string      `json:"directory"`
	Stage     OrderStage  `json:"stage"`
	Renewal   bool        `json:"renewal,omitempty"` // the order replaces a certificate from the same CA
	// DomainRefill is when the CA's allowance for the registered domain would be full again without
	// this order. It accounts for earlier orders after they are pruned, and may be missing.
	DomainRefill metav1.Time `json:"domainRefill,omitzero"`
}

// An OrderStage is the last stage that an Order reached.
type OrderStage string

// The stages of an Order.
const (
	OrderCreated    OrderStage = "Created"
	OrderValidating OrderStage = "Validating" // counts as a failed validation
	OrderFinalized  OrderStage = "Finalized"  // counts as an issued certificate
)

// Week is the period of the limit on certificates for one name.
const Week = 7 * 24 * time.Hour

// weeklyOrders is one less than Let's Encrypt's weekly limit, so that one order remains for
// emergencies.
const weeklyOrders = 4

// OrderLimit returns how many certificates may be issued for the host name within a Week. The limit
// is higher if the CA's certificates are valid for less than a Week.
func (c *TLSCertificate) OrderLimit() int {
	lifetime := c.Status.NotAfter.Sub(c.Status.NotBefore.Time)
	if c.Status.Directory != c.Spec.Directory || lifetime <= 0 {
		return weeklyOrders
	}
	return weeklyOrders * int(1+Week/lifetime)
}

// OrdersLeft returns how many more certificates may be issued for the name now.
func (c *TLSCertificate) OrdersLeft(now time.Time) int {
	left := c.OrderLimit()
	for _, o := range c.Status.Orders {
		if o.Stage == OrderFinalized && o.Directory == c.Spec.Directory && now.Sub(o.Time.Time) < Week {
			left--
		}
	}
	return max(left, 0)
}

// The Secrets in SystemNamespace that hold the keys of the cluster's own CA and ACME account.
const (
	keySecretPrefix = "router."
	CASecret        = keySecretPrefix + "ca"
	AccountSecret   = keySecretPrefix + "acme-account"
)

// IsKeySecret reports whether a Secret holds one of the router's keys, or is a Revision's copy of
// such a Secret. Pods never receive these Secrets.
func IsKeySecret(namespace, name string) bool {
	return namespace == SystemNamespace && strings.HasPrefix(name, keySecretPrefix)
}

// CertificateSecret returns the name of the Secret in SystemNamespace with a host's certificate.
func CertificateSecret(host string) string {
	name := keySecretPrefix + "host." + host
	if host == route.AnyHost {
		name = keySecretPrefix + "default"
	} else if domain, ok := strings.CutPrefix(host, "*."); ok {
		name = keySecretPrefix + "wildcard." + domain
	}
	if len(name) > validation.DNS1123SubdomainMaxLength {
		return fmt.Sprintf("%shash.%x", keySecretPrefix, sha256.Sum224([]byte(host)))
	}
	return name
}

// TLSCertificateKind describes TLSCertificates. Users may only change their metadata.
func TLSCertificateKind() *kind.Kind {
	return kind.New(kind.Kind{
		Name: "TLSCertificate", APIVersion: kind.Group, Short: "cert", FreeName: true,
		Restore: kind.RestoreNever, Deletion: kind.DeleteRefused, Writer: kind.RoleEdit, Awaits: kind.No, OnDrain: kind.DrainNothing,
		Without: "Selectable Default Validate Immutable Spec PodTemplate Scale Index RestoreStatus",
		Fields:  []schema.Rule{schema.ClusterSets("spec", "status")},
	}, kind.Parts[TLSCertificate]{
		Columns: certificateColumns, Explain: explainCertificate,
		Status: func(next, old *TLSCertificate) { next.Status = old.Status },
		Health: func(c *TLSCertificate, _ func() []*corev1.Pod) kind.Health { return c.Health(time.Now()) },
	})
}

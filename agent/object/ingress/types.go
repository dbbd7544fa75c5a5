// Package ingress defines the kinds that configure the router: Ingress and IngressClass from
// Kubernetes, and skein's Router, Site and TLSCertificate.
//
// Users write Ingresses, IngressClasses and the Router. The leader resolves them into one Site per
// host name and obtains a TLSCertificate for each Site that needs one. Nodes read only the Router,
// the Sites, the TLSCertificates and the GatewayAddresses.
package ingress

import (
	"crypto/sha256"
	"encoding/hex"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/internal/network/route"
)

// The router's identity. SystemNamespace also holds the Secrets with the keys of TLSCertificates.
const (
	SystemNamespace = "skein-system"
	Controller      = "skein.dev/router" // in an IngressClass's spec.controller
	RouterName      = "default"          // the name of the only Router
)

// AnnotationTLS on an Ingress selects the issuer for all of its hosts: "auto", "acme" or "local".
// "off" disables automatic certificates.
const AnnotationTLS = "skein.dev/tls"

// A Router holds the cluster-wide settings of the router. If no Router exists, the zero value
// applies.
type Router struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata,omitempty"`
	Spec              RouterSpec `json:"spec"`
}

// RouterSpec is the specification of a Router.
type RouterSpec struct {
	// Address is an address from an AddressPool. If it is empty, the router listens on all
	// addresses of every node.
	Address string `json:"address,omitempty"`
	// TrustedProxies lists the addresses and CIDR blocks whose X-Forwarded headers are used.
	TrustedProxies []string `json:"trustedProxies,omitempty"`
	// ProxyProtocol lists the addresses and CIDR blocks that send a PROXY protocol header.
	ProxyProtocol []string     `json:"proxyProtocol,omitempty"`
	AccessLog     bool         `json:"accessLog,omitempty"`
	SharedHosts   []SharedHost `json:"sharedHosts,omitempty"`
	ACME          ACME         `json:"acme,omitzero"`
	// UnderscoresInHeaders forwards request headers whose names contain an underscore.
	UnderscoresInHeaders bool `json:"underscoresInHeaders,omitempty"`
	// HSTS is the Strict-Transport-Security header for HTTPS responses that have none.
	HSTS string `json:"hsts,omitempty"`
}

// A SharedHost lets several namespaces define rules for one host.
type SharedHost struct {
	Host       string   `json:"host"`
	Namespaces []string `json:"namespaces"`
}

// ACME selects the certificate authority for public names.
type ACME struct {
	// Directory is the URL of the CA's ACME directory. The default is Let's Encrypt. The value
	// "local" makes the cluster's own CA issue all certificates.
	Directory string `json:"directory,omitempty"`
	Email     string `json:"email,omitempty"`
	// CABundle holds additional PEM certificates to trust when connecting to Directory.
	CABundle string `json:"caBundle,omitempty"`
	// ExternalAccountBinding links the ACME account to a customer's account at the CA.
	ExternalAccountBinding AccountBinding `json:"externalAccountBinding,omitzero"`
}

// An AccountBinding holds the credentials that some CAs require to create an ACME account.
type AccountBinding struct {
	KeyID string `json:"keyID,omitempty"`
	// SecretName is the Secret in SystemNamespace that holds the HMAC key under "hmac-key", in
	// base64 as the CA shows it.
	SecretName string `json:"secretName,omitempty"`
}

// KeyHMAC is the key of the HMAC key in the Secret of an AccountBinding.
const KeyHMAC = "hmac-key"

// A Site is the resolved configuration for one host name. The leader writes Sites. A Site exists as
// long as an Ingress has a rule for its host, or a Gateway has a listener or a route for it.
type Site struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata,omitempty"`
	Spec              SiteSpec `json:"spec"`
}

// SiteSpec is the specification of a Site.
type SiteSpec struct {
	// Host is a lowercase name, a wildcard such as "*.example.com", or route.AnyHost.
	Host string `json:"host"`
	// Scope is the route.Scope of a port in a GatewayAddress. It is empty for the router's ports 80
	// and 443.
	Scope string `json:"scope,omitempty"`
	// AnyDepth makes a wildcard match any number of labels, as in Gateway API. The rules of
	// Ingresses still match only one label.
	AnyDepth bool `json:"anyDepth,omitempty"`
	// Owner is the namespace that claimed the host first.
	Owner string       `json:"owner"`
	Rules []route.Rule `json:"rules"`
	// Secret is the "namespace/name" of the Secret with a user-provided certificate.
	Secret string `json:"secret,omitempty"`
	// Issuer requests a TLSCertificate for Host. It is empty if Secret is set or the host has no TLS.
	Issuer Issuer `json:"issuer,omitempty"`
}

// An Issuer is a source of certificates.
type Issuer string

// The issuers.
const (
	IssuerAuto  Issuer = "auto" // IssuerLocal for private names, and IssuerACME for others
	IssuerACME  Issuer = "acme"
	IssuerLocal Issuer = "local" // the cluster's own CA
)

// Name returns the name of the Site.
func (s *SiteSpec) Name() string { return ScopedSiteName(s.Scope, s.Host) }

// ScopedSiteName returns the name of the Site for a host in a scope.
func ScopedSiteName(scope, host string) string {
	if scope == "" {
		return SiteName(host)
	}
	return scopedPrefix + digest(route.HostKey(scope, host))
}

// scopedPrefix starts the names of Sites that have a scope. SiteName never returns such a name.
const scopedPrefix = "_gateway-"

// IsScoped reports whether the Site with the given name has a scope.
func IsScoped(siteName string) bool { return strings.HasPrefix(siteName, scopedPrefix) }

func digest(text string) string {
	sum := sha256.Sum256([]byte(text))
	return hex.EncodeToString(sum[:16])
}

// SiteName returns the name of the Site and of the TLSCertificate for a host. An underscore stands
// for the wildcard and for route.AnyHost, because no host name contains one.
func SiteName(host string) string {
	switch {
	case host == route.AnyHost:
		return "_"
	case host[0] == '*':
		return "_" + host[1:]
	}
	return host
}

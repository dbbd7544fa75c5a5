package route

import (
	"encoding/json"
	"strings"
)

// ForwardAuth makes the router ask an authentication service about every request.
type ForwardAuth struct {
	// URL is the address of the service, in the syntax of ParseURL.
	URL string `json:"url"`
	// Target is the Service or the OutsideHost that URL names. It is zero if the host of URL is
	// the request's own.
	Target Target `json:"target,omitzero"`
	Method string `json:"method,omitempty"` // the default is GET
	// SignIn is the URL to which status 401 redirects the client, in the syntax of ParseURL.
	SignIn string `json:"signIn,omitempty"`
	// RequestRedirect is a Template for the X-Auth-Request-Redirect header.
	RequestRedirect string `json:"requestRedirect,omitempty"`
	// ResponseHeaders are removed from the request, and then copied from the service's response.
	ResponseHeaders []string `json:"responseHeaders,omitempty"`
	// AlwaysSetCookie passes the service's cookies to the client even with an error response.
	AlwaysSetCookie bool `json:"alwaysSetCookie,omitempty"`
}

// outsidePrefix starts the Service of a Target that is a host. No Service has such a name.
const outsidePrefix = "@"

// OutsideHost returns the value for Target.Service that stands for a DNS name or an IP address.
func OutsideHost(host string) string { return outsidePrefix + host }

// CutOutsideHost is the inverse of OutsideHost. It reports false for the name of a Service.
func CutOutsideHost(service string) (host string, ok bool) {
	return strings.CutPrefix(service, outsidePrefix)
}

// needsForwardAuth is the Problem in the encoded form of a rule with ForwardAuth. Agents and
// routers of earlier releases ignore unknown options, but they refuse the requests for a rule with a
// Problem. They read such rules from Sites during an upgrade, and an old router process still
// receives updates from the agent that replaces it.
const needsForwardAuth = "forward authentication requires a newer release"

type plainRule Rule

// MarshalJSON encodes the rule so that a reader that does not implement ForwardAuth fails closed.
func (r Rule) MarshalJSON() ([]byte, error) {
	if r.Options.ForwardAuth != nil && r.Problem == "" {
		r.Problem = needsForwardAuth
	}
	return json.Marshal(plainRule(r))
}

// UnmarshalJSON is the inverse of MarshalJSON.
func (r *Rule) UnmarshalJSON(data []byte) error {
	err := json.Unmarshal(data, (*plainRule)(r))
	if r.Options.ForwardAuth != nil && r.Problem == needsForwardAuth {
		r.Problem = ""
	}
	return err
}

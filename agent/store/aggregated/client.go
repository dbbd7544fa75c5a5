// Package aggregated calls the servers that APIServices register.
//
// A server authenticates the cluster by its front proxy certificate, and takes the user from the
// request's headers. It never receives the user's credentials.
package aggregated

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"time"

	admissionv1 "k8s.io/api/admissionregistration/v1"
	"k8s.io/apiserver/pkg/authentication/user"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/apiregistration"
	"github.com/skein-dev/skein/agent/object/crd"
	"github.com/skein-dev/skein/agent/store/webhook"
	"github.com/skein-dev/skein/consensus/state"
)

const (
	// idleTimeout is how long the connections and the discovery document of an unused server are kept.
	idleTimeout = 90 * time.Second
	// maxServerAge limits the use of one certificate. Servers check its expiry at every request, also
	// on an open connection.
	maxServerAge     = time.Hour
	handshakeTimeout = 10 * time.Second
)

// The headers that identify the user to a server. The ConfigMap extension-apiserver-authentication
// names them.
const (
	HeaderUser        = headerPrefix + "User"
	HeaderGroup       = headerPrefix + "Group"
	HeaderExtraPrefix = headerPrefix + "Extra-"

	headerPrefix = "X-Remote-"
)

// Config holds the dependencies of a Client.
type Config struct {
	State       func() *state.Store
	Definitions *crd.Registry
	// Services connects to the endpoints of Services.
	Services *webhook.Client
	// Certificate issues a front proxy certificate.
	Certificate func(context.Context) (*tls.Certificate, error)
}

// A Client calls aggregated API servers. It keeps nothing about a server that is not in use.
type Client struct {
	cfg Config

	mu      sync.Mutex
	servers map[serverKey]*server
}

// A serverKey identifies one spec of an APIService.
type serverKey struct {
	uid        string
	generation int64
}

type server struct {
	transport *http.Transport
	created   time.Time
	expiry    *time.Timer
	discovery discovery
}

// New returns a Client.
func New(cfg Config) *Client { return &Client{cfg: cfg, servers: map[serverKey]*server{}} }

// Lookup returns the APIService whose server serves a version of a group, or nil.
func (c *Client) Lookup(group, version string) *apiregistration.APIService {
	row, ok := c.cfg.State().Get(state.Key{Kind: object.KindAPIService, Name: apiregistration.Name(group, version)})
	if !ok {
		return nil
	}
	if api := c.served(row); api != nil && api.Spec.Group == group {
		return api
	}
	return nil
}

// All returns every APIService that Lookup can return.
func (c *Client) All() (out []*apiregistration.APIService) {
	for _, row := range c.cfg.State().List(object.KindAPIService, "", "") {
		if api := c.served(row); api != nil {
			out = append(out, api)
		}
	}
	return out
}

func (c *Client) served(row *state.Row) *apiregistration.APIService {
	api, err := object.Decode[apiregistration.APIService](row)
	if err != nil || !apiregistration.Remote(api) || c.definitionOf(api) != "" { // listing the APIServices reports the error
		return nil
	}
	return api
}

// definitionOf returns the name of a CustomResourceDefinition that serves the version of api, or "".
// Definitions take precedence, because their objects would otherwise be out of reach.
func (c *Client) definitionOf(api *apiregistration.APIService) string {
	for _, d := range c.cfg.Definitions.Current().All() {
		if v := d.Version(api.Spec.Version); d.Group == api.Spec.Group && v != nil && v.Served {
			return d.Name
		}
	}
	return ""
}

func serviceOf(api *apiregistration.APIService) *admissionv1.ServiceReference {
	ref := api.Spec.Service
	return &admissionv1.ServiceReference{Namespace: ref.Namespace, Name: ref.Name, Port: ref.Port}
}

// Path returns the URL path under which the server of api serves its resources.
func Path(api *apiregistration.APIService) string {
	return "/apis/" + api.Spec.Group + "/" + api.Spec.Version
}

func (c *Client) server(ctx context.Context, api *apiregistration.APIService) (*server, error) {
	key := serverKey{string(api.UID), api.Generation}
	c.mu.Lock()
	defer c.mu.Unlock()
	if s := c.servers[key]; s != nil && time.Since(s.created) < maxServerAge {
		s.expiry.Reset(idleTimeout)
		return s, nil
	}
	cert, err := c.cfg.Certificate(ctx)
	if err != nil {
		return nil, err
	}
	config := &tls.Config{
		ServerName: api.Spec.Service.Name + "." + api.Spec.Service.Namespace + ".svc", MinVersion: tls.VersionTLS12,
		InsecureSkipVerify:   api.Spec.InsecureSkipTLSVerify, //nolint:gosec // G402: only if the APIService requests it
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return cert, nil },
	}
	if len(api.Spec.CABundle) > 0 {
		config.RootCAs = x509.NewCertPool()
		if !config.RootCAs.AppendCertsFromPEM(api.Spec.CABundle) {
			return nil, errors.New("caBundle contains no PEM certificate")
		}
	}
	s := &server{created: time.Now(), transport: &http.Transport{ // HTTP/1.1, which can switch protocols
		DialContext: c.cfg.Services.DialEndpoint, TLSClientConfig: config, TLSHandshakeTimeout: handshakeTimeout,
		IdleConnTimeout: idleTimeout, MaxIdleConnsPerHost: 16, MaxResponseHeaderBytes: 64 << 10, DisableCompression: true,
	}}
	s.expiry = time.AfterFunc(idleTimeout, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		if c.servers[key] == s {
			delete(c.servers, key)
		}
	})
	c.servers[key] = s
	return s, nil
}

// RoundTrip sends a request to the server of api on behalf of a user. It removes all credentials and
// claims of identity from a copy of the request. The caller must cancel the request's context when it
// is done with the response.
func (c *Client) RoundTrip(api *apiregistration.APIService, as user.Info, req *http.Request) (*http.Response, error) {
	s, err := c.server(req.Context(), api)
	if err != nil {
		return nil, err
	}
	req = req.Clone(req.Context())
	maps.DeleteFunc(req.Header, func(name string, _ []string) bool { return isPrivate(name) })
	req.Header.Set(HeaderUser, as.GetName())
	req.Header[HeaderGroup] = as.GetGroups()
	for key, values := range as.GetExtra() {
		req.Header[HeaderExtraPrefix+strings.ReplaceAll(url.QueryEscape(key), "+", "%20")] = values
	}
	resp, err := c.cfg.Services.RoundTrip(s.transport, serviceOf(api), req)
	if err != nil {
		return nil, err
	}
	// A client would follow the redirect with its token.
	if resp.StatusCode >= http.StatusMultipleChoices && resp.StatusCode < http.StatusBadRequest && resp.Header.Get("Location") != "" {
		_ = resp.Body.Close() // the response is discarded
		return nil, fmt.Errorf("the server responded with a redirect (status %d), which is not allowed", resp.StatusCode)
	}
	maps.DeleteFunc(resp.Header, func(name string, _ []string) bool { return isPrivate(name) })
	return resp, nil
}

// isPrivate reports whether a header holds credentials, claims an identity or is meant for agents.
// Some servers treat an underscore like a hyphen.
func isPrivate(name string) bool {
	name = http.CanonicalHeaderKey(strings.ReplaceAll(name, "_", "-"))
	return name == "Authorization" || name == "Cookie" || name == "Set-Cookie" ||
		strings.HasPrefix(name, headerPrefix) || strings.HasPrefix(name, "Impersonate-") || strings.HasPrefix(name, "Skein-")
}

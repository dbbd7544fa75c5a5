package client

import (
	"net/http"
	"net/url"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// NewHTTPTransport returns a transport for plain HTTP requests to the API. It sends every request
// to the target's server, with the target's token.
func NewHTTPTransport(target *skeinv1.ClientContext) (http.RoundTripper, error) {
	base, transport, err := newTransport(target)
	if err != nil {
		return nil, err
	}
	server, err := url.Parse(base)
	if err != nil {
		return nil, err
	}
	return httpTransport{transport, server, target.GetToken()}, nil
}

type httpTransport struct {
	base   http.RoundTripper
	server *url.URL
	token  string
}

func (t httpTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.URL.Scheme, r.URL.Host, r.Host = t.server.Scheme, t.server.Host, ""
	if t.token != "" {
		r.Header.Set("Authorization", "Bearer "+t.token)
	}
	return t.base.RoundTrip(r)
}

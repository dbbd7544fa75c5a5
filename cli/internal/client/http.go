package client

import (
	"net/http"
	"net/url"
)

// NewHTTPTransport returns a transport for plain HTTP requests to the API. It sends every request
// to the target's cluster, with the target's token. active returns the server in use.
func NewHTTPTransport(target Target) (transport http.RoundTripper, active func() string, err error) {
	link, err := newLink(target)
	if err != nil {
		return nil, nil, err
	}
	server, err := url.Parse(link.base)
	if err != nil {
		return nil, nil, err
	}
	return httpTransport{link.transport, server, target.GetToken()}, link.server, nil
}

type httpTransport struct {
	base   http.RoundTripper
	server *url.URL
	token  string
}

func (t httpTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.URL.Scheme = t.server.Scheme
	r.URL.Host = t.server.Host
	r.Host = ""
	if t.token != "" {
		r.Header.Set("Authorization", "Bearer "+t.token)
	}
	return t.base.RoundTrip(r)
}

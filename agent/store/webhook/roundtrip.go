package webhook

import (
	"errors"
	"net"
	"net/http"
	"strconv"

	v1 "k8s.io/api/admissionregistration/v1"
)

// Addresses returns the ready endpoints of a Service port, or an error if there are none.
func (c *Client) Addresses(ref *v1.ServiceReference) ([]string, error) {
	endpoints, err := c.endpoints(ref)
	out := make([]string, len(endpoints))
	for i, e := range endpoints {
		out[i] = e.address
	}
	return out, err
}

// RoundTrip sends any request to a ready endpoint of a Service, and ends it if the endpoint's node
// fails. Only a GET request is repeated on another endpoint. t must dial with DialEndpoint. The caller
// must cancel the request's context when it is done with the response.
func (c *Client) RoundTrip(t http.RoundTripper, ref *v1.ServiceReference, req *http.Request) (resp *http.Response, err error) {
	endpoints, err := c.endpoints(ref)
	if err != nil {
		return nil, err
	}
	first := int(c.next.Add(1) >> 1) // not negative on 32-bit hosts
	for i := range min(len(endpoints), maxEndpointAttempts) {
		e := endpoints[(first+i)%len(endpoints)]
		ctx, stop := c.whileNodeIsUp(req.Context(), e.node)
		attempt := req.Clone(ctx)
		attempt.URL.Scheme = "https"
		attempt.URL.Host = e.address
		attempt.Host = net.JoinHostPort(ref.Name+"."+ref.Namespace+".svc", strconv.Itoa(int(portOf(ref))))
		if resp, err = t.RoundTrip(attempt); err == nil {
			return resp, nil
		}
		stop()
		if req.Method != http.MethodGet || req.ContentLength != 0 || !errors.As(err, new(unreachableError)) || req.Context().Err() != nil {
			break
		}
	}
	return nil, err
}

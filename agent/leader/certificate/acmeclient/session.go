package acmeclient

import (
	"bytes"
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/mholt/acmez/v3/acme"
)

const (
	requestTimeout = 30 * time.Second
	maxResponse    = 1 << 20
)

// A session is the connection to a CA for one order. As the client's RoundTripper, it records the
// parts of responses that acmez does not return.
type session struct {
	client    *acme.Client
	transport *http.Transport

	status          int       // of the last response
	retryAfter      time.Time // of the last response
	addressUsed     string    // address that the CA connected to in the last validation
	failedChallenge string
	// pollEarly makes the client ignore Retry-After in the next successful response. After
	// finalization, CAs suggest waiting several seconds, but usually issue the certificate in less
	// than a second.
	pollEarly bool
}

func newSession(server Server) *session {
	var roots *x509.CertPool // nil selects the system roots
	if server.CABundle != "" {
		var err error
		if roots, err = x509.SystemCertPool(); err != nil {
			roots = x509.NewCertPool()
		}
		roots.AppendCertsFromPEM([]byte(server.CABundle))
	}
	s := &session{transport: &http.Transport{Proxy: http.ProxyFromEnvironment, TLSClientConfig: &tls.Config{RootCAs: roots}}}
	s.client = &acme.Client{
		Directory: server.Directory, UserAgent: "skein",
		HTTPClient: &http.Client{Transport: s, Timeout: requestTimeout, CheckRedirect: checkRedirect},
	}
	return s
}

func (s *session) close() { s.transport.CloseIdleConnections() }

// checkRedirect keeps requests on the server that the administrator chose.
func checkRedirect(req *http.Request, via []*http.Request) error {
	if req.URL.Host != via[0].URL.Host {
		return fmt.Errorf("refusing a redirect from %s to another server", via[0].URL.Host)
	}
	if len(via) > 5 {
		return errors.New("too many redirects")
	}
	return nil
}

func (s *session) RoundTrip(req *http.Request) (*http.Response, error) {
	s.status = 0
	s.retryAfter = time.Time{}
	if req.URL.Scheme != "https" {
		return nil, errors.New("ACME requires https")
	}
	resp, err := s.transport.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxResponse+1))
	if err != nil {
		return nil, err
	}
	if len(body) > maxResponse {
		return nil, errors.New("the response is larger than 1 MiB")
	}
	s.status = resp.StatusCode
	s.retryAfter = parseRetryAfter(resp.Header.Get("Retry-After"))
	s.addressUsed = cmp.Or(addressUsed(body), s.addressUsed)
	if s.pollEarly && req.Method == http.MethodPost && resp.StatusCode == http.StatusOK {
		s.pollEarly = false
		resp.Header.Del("Retry-After")
	}
	out := *resp
	out.Body = io.NopCloser(bytes.NewReader(body))
	return &out, nil
}

func parseRetryAfter(value string) time.Time {
	if seconds, err := strconv.ParseUint(value, 10, 32); err == nil {
		return time.Now().Add(time.Duration(seconds) * time.Second)
	}
	t, _ := http.ParseTime(value) // zero if absent or invalid
	return t
}

// addressUsed returns the last address in the validation records of an authorization. Those records
// are a Let's Encrypt extension to ACME. It returns "" for any other response body.
func addressUsed(body []byte) (address string) {
	var authz struct {
		Challenges []struct {
			ValidationRecord []struct{ AddressUsed string }
		}
	}
	if json.Unmarshal(body, &authz) != nil {
		return ""
	}
	for _, challenge := range authz.Challenges {
		for _, record := range challenge.ValidationRecord {
			address = cmp.Or(record.AddressUsed, address)
		}
	}
	return address
}

// explain converts a problem reported by the CA to an *Error. For connection errors, it strips the
// context that acmez has added.
func (s *session) explain(err error) error {
	var problem acme.Problem
	var urlErr *url.Error
	switch {
	case errors.As(err, &problem):
		out := &Error{Type: strings.TrimPrefix(problem.Type, acme.ProblemTypeNamespace), Detail: problem.Detail, Status: problem.Status}
		for _, sub := range problem.Subproblems {
			out.Detail += "; " + sub.Detail
		}
		if s.failedChallenge != "" {
			out.Challenge = s.failedChallenge
			out.Address = s.addressUsed
		} else {
			out.RetryAfter = s.retryAfter
		}
		return out
	case errors.As(err, &urlErr):
		return fmt.Errorf("cannot reach the CA: %w", urlErr)
	case s.status == http.StatusTooManyRequests:
		return &Error{Type: TypeRateLimited, Detail: http.StatusText(s.status), Status: s.status, RetryAfter: s.retryAfter}
	case s.status == http.StatusServiceUnavailable:
		return &Error{Type: "serverInternal", Detail: http.StatusText(s.status), Status: s.status, RetryAfter: s.retryAfter}
	}
	return err
}

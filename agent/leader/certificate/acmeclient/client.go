// Package acmeclient orders one certificate at a time from an ACME certificate authority. It keeps
// no state: retries, rate limits and storage are up to the caller.
package acmeclient

import (
	"context"
	"crypto"
	"crypto/rand"
	"crypto/x509"
	"encoding/base64"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/mholt/acmez/v3/acme"
)

// The supported challenge types.
const (
	HTTP01    = acme.ChallengeTypeHTTP01
	TLSALPN01 = acme.ChallengeTypeTLSALPN01
	DNS01     = acme.ChallengeTypeDNS01
)

// A Server identifies a CA.
type Server struct {
	Directory string
	CABundle  string // PEM certificates to trust in addition to the system roots
}

// A Binding links a new account to an account that the user has at the CA.
type Binding struct {
	KeyID string
	Key   []byte
}

// RecordValue returns the value of the TXT record that answers a DNS01 challenge.
func RecordValue(keyAuthorization string) string {
	return acme.Challenge{KeyAuthorization: keyAuthorization}.DNS01KeyAuthorization()
}

// ErrNotOffered means that the CA does not offer the requested type of challenge for the name.
var ErrNotOffered = errors.New("the CA does not offer this type of validation for the name")

// A Request describes one order.
type Request struct {
	Server
	AccountKey crypto.Signer // the account is created if the CA does not know the key
	Binding    *Binding      // may be nil
	Email      string
	Host       string
	Key        crypto.Signer     // the key to certify
	Replaces   *x509.Certificate // the certificate from the same CA that is being renewed, or nil
	// ChallengeType is used if the CA offers it. HTTP01 and TLSALPN01 substitute for each other,
	// because routers answer both.
	ChallengeType string

	// Each callback runs before the step in its name. An error aborts the order.
	BeforeOrder    func(ctx context.Context) error
	BeforeValidate func(ctx context.Context, token, keyAuthorization string) error
	BeforeFinalize func(ctx context.Context) error
}

// An Error is a problem that the CA reported.
type Error struct {
	Type   string // the ACME error type without its namespace, such as "rateLimited"
	Detail string // the CA's description
	Status int    // HTTP status
	// Challenge is the type of the challenge that failed, or empty if validation is not the cause.
	Challenge string
	// Address is the address that the CA connected to for the challenge, if it reports one.
	Address    string
	RetryAfter time.Time // zero if the CA gave no time
}

// Error types that callers distinguish.
const (
	TypeRateLimited  = "rateLimited"
	TypeDNS          = "dns"
	TypeCAA          = "caa"
	typeNeedsBinding = "externalAccountRequired"
)

func (e *Error) Error() string {
	text := fmt.Sprintf("the CA reports: %s (%s)", e.Detail, e.Type)
	switch {
	case e.Type == typeNeedsBinding:
		return text + `; set the CA's credentials with "skein router set --acme-eab-key-id ID --acme-eab-key-file FILE"`
	case e.Address != "":
		return fmt.Sprintf("%s validation at %s failed; %s", e.Challenge, e.Address, text)
	case e.Challenge != "":
		return fmt.Sprintf("%s validation failed; %s", e.Challenge, text)
	}
	return text
}

// Temporary reports whether the CA itself is failing, rather than refusing the request.
func (e *Error) Temporary() bool {
	return e.Challenge == "" && e.Status >= http.StatusInternalServerError
}

// A Client talks to CAs over the host's network.
type Client struct{}

// Order obtains a certificate and returns its PEM chain. It tries a single challenge, because an
// order cannot continue after a failed validation.
func (Client) Order(ctx context.Context, req *Request) ([]byte, error) {
	s := newSession(req.Server)
	defer s.close()
	chain, err := s.order(ctx, req)
	if err != nil {
		return nil, s.explain(err)
	}
	return chain, nil
}

// RenewalWindow returns the period in which the CA suggests renewing a certificate (RFC 9773).
func (Client) RenewalWindow(ctx context.Context, server Server, leaf *x509.Certificate) (start, end time.Time, err error) {
	s := newSession(server)
	defer s.close()
	info, err := s.client.GetRenewalInfo(ctx, leaf)
	return info.SuggestedWindow.Start, info.SuggestedWindow.End, err
}

func (s *session) order(ctx context.Context, req *Request) ([]byte, error) {
	account, err := s.account(ctx, req)
	if err != nil {
		return nil, err
	}
	if err := req.BeforeOrder(ctx); err != nil {
		return nil, err
	}
	order, err := s.newOrder(ctx, account, req)
	if err != nil {
		return nil, err
	}
	for _, url := range order.Authorizations {
		if err := s.authorize(ctx, account, url, req); err != nil {
			return nil, err
		}
	}
	csr, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{DNSNames: []string{req.Host}}, req.Key)
	if err != nil {
		return nil, fmt.Errorf("create certificate request: %w", err)
	}
	if err := req.BeforeFinalize(ctx); err != nil {
		return nil, err
	}
	s.pollEarly = true
	if order, err = s.client.FinalizeOrder(ctx, account, order, csr); err != nil {
		if order.Error != nil {
			return nil, *order.Error
		}
		return nil, err
	}
	chains, err := s.client.GetCertificateChain(ctx, account, order.Certificate)
	if err != nil {
		// Do not return an *Error: the caller would conclude that no certificate was issued.
		return nil, errors.New("download the certificate: " + s.explain(err).Error())
	}
	return chains[0].ChainPEM, nil
}

// account finds or creates the ACME account. The account is looked up by key for each order, so
// that ordering still works after the CA has lost its accounts, as test servers do.
func (s *session) account(ctx context.Context, req *Request) (acme.Account, error) {
	var contact []string
	if req.Email != "" {
		contact = []string{"mailto:" + req.Email}
	}
	account, err := s.register(ctx, acme.Account{PrivateKey: req.AccountKey, Contact: slices.Clone(contact), TermsOfServiceAgreed: true}, req.Binding)
	if err == nil && contact != nil && !slices.Equal(account.Contact, contact) {
		// Failing to update the contact must not block the order. The next order tries again.
		_, _ = s.client.UpdateAccount(ctx, acme.Account{PrivateKey: req.AccountKey, Location: account.Location, Contact: contact})
	}
	return account, err
}

// register returns the existing account or creates it. It sends the binding only for a new account,
// because some CAs accept a binding only once.
func (s *session) register(ctx context.Context, account acme.Account, binding *Binding) (acme.Account, error) {
	if binding != nil {
		existing, err := s.client.GetAccount(ctx, acme.Account{PrivateKey: account.PrivateKey})
		if problem := (acme.Problem{}); !errors.As(err, &problem) || problem.Type == acme.ProblemTypeRateLimited {
			return existing, err
		}
		eab := acme.EAB{KeyID: binding.KeyID, MACKey: base64.RawURLEncoding.EncodeToString(binding.Key)}
		if err := account.SetExternalAccountBinding(ctx, s.client, eab); err != nil {
			return account, err
		}
	}
	return s.client.NewAccount(ctx, account)
}

func (s *session) newOrder(ctx context.Context, account acme.Account, req *Request) (acme.Order, error) {
	order := acme.Order{Identifiers: []acme.Identifier{{Type: "dns", Value: req.Host}}}
	directory, err := s.client.GetDirectory(ctx)
	if err != nil {
		return order, err
	}
	if req.Replaces != nil && directory.RenewalInfo != "" {
		renewal := order
		if renewal.Replaces, err = acme.ARIUniqueIdentifier(req.Replaces); err != nil {
			return order, err
		}
		// The CA rejects a renewal order if the certificate is already replaced or belongs to
		// another account. Fall back to a plain order in that case.
		renewal, err = s.client.NewOrder(ctx, account, renewal)
		if problem := (acme.Problem{}); !errors.As(err, &problem) || problem.Type == acme.ProblemTypeRateLimited {
			return renewal, err
		}
	}
	return s.client.NewOrder(ctx, account, order)
}

func (s *session) authorize(ctx context.Context, account acme.Account, url string, req *Request) error {
	authz, err := s.client.GetAuthorization(ctx, account, url)
	if err != nil || authz.Status == acme.StatusValid { // CAs reuse recent validations
		return err
	}
	i := slices.IndexFunc(authz.Challenges, func(c acme.Challenge) bool { return c.Type == req.ChallengeType })
	if i < 0 && req.ChallengeType != DNS01 {
		i = slices.IndexFunc(authz.Challenges, func(c acme.Challenge) bool { return c.Type == HTTP01 || c.Type == TLSALPN01 })
	}
	if i < 0 {
		return fmt.Errorf("%s: %w", req.ChallengeType, ErrNotOffered)
	}
	challenge := authz.Challenges[i]
	if err := req.BeforeValidate(ctx, challenge.Token, challenge.KeyAuthorization); err != nil {
		return err
	}
	if challenge.Status == acme.StatusPending { // otherwise an earlier leader has already started the validation
		if _, err := s.client.InitiateChallenge(ctx, account, challenge); err != nil {
			return err
		}
	}
	authz.Challenges = nil // otherwise the responses would be decoded into these stale values
	authz, err = s.client.PollAuthorization(ctx, account, authz)
	if authz.Status == acme.StatusInvalid {
		s.failedChallenge = challenge.Type
	}
	return err
}

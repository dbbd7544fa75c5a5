package registry

import (
	"context"
	"encoding/base64"
	"errors"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/containerd/containerd/v2/core/remotes/docker"
	"github.com/containerd/containerd/v2/core/remotes/docker/auth"
	remoteerrors "github.com/containerd/containerd/v2/core/remotes/errors"
	"github.com/containerd/errdefs"
)

// authorizer responds to the authentication challenges of one host, with one credential or
// anonymously. It does not cache failures, so the next request tries again.
type authorizer struct {
	host   string // as in request URLs, including any explicit port
	client *http.Client
	header http.Header // extra request headers from the host's configuration
	// getCredential returns the credential to use once the host has sent a challenge.
	getCredential func(ctx context.Context) credential

	tokenSem chan struct{} // semaphore held while fetching a token

	mu        sync.Mutex
	challenge *auth.Challenge // nil until the host sends one
	cred      credential      // credential with which to answer the challenge
	tokens    map[string]token
}

// token is a bearer token with its expiry time.
type token struct {
	text    string
	expires time.Time
}

// minTokenTTL is the minimum lifetime of a token. As the distribution specification requires, it
// applies if the issuer specifies no lifetime or a shorter one.
const minTokenTTL = time.Minute

func newAuthorizer(host string, client *http.Client, header http.Header, getCredential func(context.Context) credential) *authorizer {
	return &authorizer{host: host, client: client, header: header, getCredential: getCredential, tokenSem: make(chan struct{}, 1), tokens: map[string]token{}}
}

// Authorize adds the authorization that the last challenge requested. It adds none to a request
// that was redirected to another host.
func (a *authorizer) Authorize(ctx context.Context, req *http.Request) error {
	a.mu.Lock()
	challenge := a.challenge
	cred := a.cred
	a.mu.Unlock()
	if challenge == nil || req.URL.Host != a.host {
		return nil
	}
	user, secret := cred.reveal()
	if challenge.Scheme == auth.BasicAuth {
		req.Header.Set("Authorization", "Basic "+base64.StdEncoding.EncodeToString([]byte(user+":"+secret)))
		return nil
	}
	if !cred.isBearerToken {
		var err error
		if secret, err = a.token(ctx, challenge, user, secret); err != nil {
			return err
		}
	}
	req.Header.Set("Authorization", "Bearer "+secret)
	return nil
}

// AddResponses handles the responses to one request, the last of which is a challenge. A token may
// be rejected once, because it may have expired. A second rejection, or any rejection of a
// password, means that the credential is invalid.
func (a *authorizer) AddResponses(ctx context.Context, responses []*http.Response) error {
	last := responses[len(responses)-1]
	if last.Request.URL.Host != a.host {
		return errdefs.ErrNotImplemented
	}
	challenges := 0
	for _, res := range responses {
		if res.StatusCode == http.StatusUnauthorized {
			challenges++
		}
	}
	sent := last.Request.Header.Get("Authorization")
	if challenges > 2 || strings.HasPrefix(sent, "Basic ") {
		return docker.ErrInvalidAuthorization
	}
	for _, c := range auth.ParseAuthHeader(last.Header) {
		if c.Scheme != auth.BearerAuth && c.Scheme != auth.BasicAuth {
			continue
		}
		cred := a.getCredential(ctx)
		if _, secret := cred.reveal(); c.Scheme == auth.BasicAuth && (secret == "" || cred.isBearerToken) {
			return docker.ErrInvalidAuthorization
		}
		a.mu.Lock()
		a.challenge = &c
		a.cred = cred
		stale := strings.TrimPrefix(sent, "Bearer ")
		for scope, t := range a.tokens {
			if t.text == stale {
				delete(a.tokens, scope)
			}
		}
		a.mu.Unlock()
		return nil
	}
	return errdefs.ErrNotImplemented
}

// token returns a token for the scopes in ctx. Tokens are fetched one at a time, so that concurrent
// requests for the same scopes share a token.
func (a *authorizer) token(ctx context.Context, c *auth.Challenge, user, secret string) (string, error) {
	opts, err := auth.GenerateTokenOptions(ctx, a.host, user, secret, *c)
	if err != nil {
		return "", err
	}
	opts.Scopes = docker.GetTokenScopes(ctx, opts.Scopes)
	scope := strings.Join(opts.Scopes, " ")
	select {
	case a.tokenSem <- struct{}{}:
		defer func() { <-a.tokenSem }()
	case <-ctx.Done():
		return "", ctx.Err()
	}
	a.mu.Lock()
	cached, ok := a.tokens[scope]
	a.mu.Unlock()
	if ok && time.Now().Before(cached.expires) {
		return cached.text, nil
	}
	text, seconds, err := a.fetchToken(ctx, opts)
	if err != nil {
		return "", err
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.tokens[scope] = token{text, time.Now().Add(max(minTokenTTL, time.Duration(seconds)*time.Second))}
	return text, nil
}

// fetchToken requests a token from the realm in the challenge. It uses an OAuth POST, and falls
// back to GET if there is no secret or the server rejects the POST.
func (a *authorizer) fetchToken(ctx context.Context, opts auth.TokenOptions) (text string, seconds int, err error) {
	if opts.Secret != "" {
		res, err := auth.FetchTokenWithOAuth(ctx, a.client, a.header, "skein", opts)
		if err == nil {
			return res.AccessToken, res.ExpiresInSeconds, nil
		}
		var status remoteerrors.ErrUnexpectedStatus
		if !errors.As(err, &status) {
			return "", 0, err
		}
	}
	res, err := auth.FetchToken(ctx, a.client, a.header, opts)
	if err != nil {
		return "", 0, err
	}
	return res.Token, res.ExpiresInSeconds, nil
}

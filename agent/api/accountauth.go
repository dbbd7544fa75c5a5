package api

import (
	"crypto/sha256"
	"errors"
	"fmt"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/kube/accounts"
	"github.com/skein-dev/skein/agent/auth/authz"
)

// accountCaller verifies a ServiceAccount token. Like tokenCaller, it returns an unverified caller
// if only another agent can decide.
func (s *Server) accountCaller(text string) (backend.Caller, error) {
	if !s.IsVoter() {
		return unverifiedAccount(text), nil
	}
	login, err := s.Accounts.Authenticate(text, nil)
	if errors.Is(err, accounts.ErrUnbound) && !s.Cfg.Consensus.IsLeader() {
		return unverifiedAccount(text), nil
	}
	if err != nil {
		return backend.Caller{}, err
	}
	return backend.Caller{Name: login.User.Name, User: login.User, Valid: login.Check, Expires: login.Expires, DependsOn: login.Watch}, nil
}

// unverifiedAccount returns a caller that is named after the token's hash. The name in the token
// cannot be trusted yet, and would let anyone use up that account's call limit.
func unverifiedAccount(text string) backend.Caller {
	sum := sha256.Sum256([]byte(text))
	return backend.Caller{Name: fmt.Sprintf("system:serviceaccount:?%x", sum[:6]), Unverified: true}
}

// tokenUser authenticates a user token for a TokenReview.
func (s *Server) tokenUser(text string) (authz.User, error) {
	c, err := s.tokenCaller(text)
	if err == nil && c.Unverified {
		err = backend.ErrUnknownToken
	}
	return c.User, err
}

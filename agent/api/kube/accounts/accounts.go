// Package accounts issues and checks ServiceAccount tokens. It implements TokenRequest, TokenReview
// and the contents of token Secrets. It works only on voters, which can derive the signing key.
package accounts

import (
	"encoding/pem"
	"sync/atomic"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
)

// Tokens issues and checks the tokens of one cluster.
type Tokens struct {
	server *backend.Server
	issuer atomic.Pointer[identity.AccountIssuer] // derived on first use
}

// New returns a Tokens that uses the state and keys of s.
func New(s *backend.Server) *Tokens { return &Tokens{server: s} }

// Issuer returns the token signer.
func (t *Tokens) Issuer() (*identity.AccountIssuer, error) {
	if issuer := t.issuer.Load(); issuer != nil {
		return issuer, nil
	}
	if t.server.Cfg.Sealer == nil {
		return nil, store.ErrNoSealer
	}
	issuer, err := identity.NewAccountIssuer(t.server.Cfg.Sealer.Mark)
	if err == nil {
		t.issuer.Store(issuer)
	}
	return issuer, err
}

// CA returns the cluster's CA certificate in PEM format.
func (t *Tokens) CA() []byte {
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: t.server.Cfg.Cluster.CA})
}

// AccountUID returns the UID of a ServiceAccount, or "" if it does not exist.
func (t *Tokens) AccountUID(namespace, name string) string {
	if row, ok := t.get(object.KindServiceAccount, namespace, name); ok {
		return row.UID
	}
	return ""
}

func (t *Tokens) get(kind, namespace, name string) (*state.Row, bool) {
	return t.server.Cfg.Consensus.Store().Get(state.Key{Kind: kind, Namespace: namespace, Name: name})
}

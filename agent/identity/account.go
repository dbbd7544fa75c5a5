package identity

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"encoding/base64"
	"errors"
	"fmt"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"
)

// AccountIssuerURL is the issuer of ServiceAccount tokens, and their audience unless the Pod
// specifies another. It matches the default of Kubernetes clusters.
const AccountIssuerURL = "https://kubernetes.default.svc.cluster.local"

// purposeAccounts is the purpose string used to derive an AccountIssuer's key.
const purposeAccounts = "serviceaccount tokens"

// AccountIssuer signs the tokens that Pods use to authenticate as their ServiceAccount to other
// programs. The cluster itself does not accept these tokens.
type AccountIssuer struct {
	signer jose.Signer
	public jose.JSONWebKey
}

// Account is the subject of a token.
type Account struct {
	Namespace string      `json:"namespace"`
	Account   AccountRef  `json:"serviceaccount"`
	Pod       *AccountRef `json:"pod,omitempty"`
	Node      *AccountRef `json:"node,omitempty"`
	Secret    *AccountRef `json:"secret,omitempty"`
}

// AccountRef refers to an object.
type AccountRef struct {
	Name string `json:"name"`
	UID  string `json:"uid,omitempty"`
}

// NewAccountIssuer derives the signing key with mark (see [Mark]). Every voter therefore has the
// same key, and the key never needs to be stored.
func NewAccountIssuer(mark func(secret []byte, purpose string) ([]byte, error)) (*AccountIssuer, error) {
	var key *ecdsa.PrivateKey
	for n := byte(0); key == nil; n++ { // one seed in 2^32 is not a valid P-256 key
		seed, err := mark([]byte{n}, purposeAccounts)
		if err != nil {
			return nil, err
		}
		if key, err = ecdsa.ParseRawPrivateKey(elliptic.P256(), seed); err != nil && n > 8 {
			return nil, fmt.Errorf("derive token signing key: %w", err)
		}
	}
	public := jose.JSONWebKey{Key: key.Public(), Algorithm: string(jose.ES256), Use: "sig"}
	sum, err := public.Thumbprint(crypto.SHA256)
	if err != nil {
		return nil, err
	}
	public.KeyID = base64.RawURLEncoding.EncodeToString(sum)
	signer, err := jose.NewSigner(jose.SigningKey{Algorithm: jose.ES256, Key: jose.JSONWebKey{Key: key, KeyID: public.KeyID}}, nil)
	if err != nil {
		return nil, err
	}
	return &AccountIssuer{signer: signer, public: public}, nil
}

// Sign returns a token that is valid from now for ttl. If ttl is 0, it never expires.
func (i *AccountIssuer) Sign(a Account, audience string, now time.Time, ttl time.Duration) (string, error) {
	if a.Namespace == "" || a.Account.Name == "" {
		return "", errors.New("a token requires a ServiceAccount")
	}
	if audience == "" {
		audience = AccountIssuerURL
	}
	claims := jwt.Claims{
		Issuer: AccountIssuerURL, Subject: "system:serviceaccount:" + a.Namespace + ":" + a.Account.Name, Audience: jwt.Audience{audience},
		IssuedAt: jwt.NewNumericDate(now), NotBefore: jwt.NewNumericDate(now),
	}
	if ttl > 0 {
		claims.Expiry = jwt.NewNumericDate(now.Add(ttl))
	}
	return jwt.Signed(i.signer).Claims(claims).Claims(struct {
		About Account `json:"kubernetes.io"`
	}{a}).Serialize()
}

// Keys returns the public keys for verifying tokens.
func (i *AccountIssuer) Keys() jose.JSONWebKeySet {
	return jose.JSONWebKeySet{Keys: []jose.JSONWebKey{i.public}}
}

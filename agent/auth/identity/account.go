package identity

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/cryptosigner"
	"github.com/go-jose/go-jose/v4/jwt"
	"github.com/google/uuid"
)

// AccountIssuerURL is the issuer of ServiceAccount tokens, and their audience unless the Pod
// specifies another. It matches the default of Kubernetes clusters.
const AccountIssuerURL = "https://kubernetes.default.svc.cluster.local"

// purposeAccounts is the purpose string used to derive an AccountIssuer's key.
const purposeAccounts = "serviceaccount tokens"

// AccountIssuer signs and verifies ServiceAccount tokens.
type AccountIssuer struct {
	signer jose.Signer
	public jose.JSONWebKey
}

// Account is the subject of a token, and the objects that the token is bound to.
type Account struct {
	Namespace string      `json:"namespace"`
	Account   AccountRef  `json:"serviceaccount"`
	Pod       *AccountRef `json:"pod,omitempty"`
	Node      *AccountRef `json:"node,omitempty"`
	Secret    *AccountRef `json:"secret,omitempty"`
	// WarnAfter marks the default token of a Pod, which the cluster accepts after its expiry for as
	// long as the Pod exists. Many clients read the token file only once.
	WarnAfter *jwt.NumericDate `json:"warnafter,omitempty"`
}

// AccountRef refers to an object.
type AccountRef struct {
	Name string `json:"name"`
	UID  string `json:"uid,omitempty"`
}

// Username returns the name under which the ServiceAccount is authorized.
func (a Account) Username() string {
	return "system:serviceaccount:" + a.Namespace + ":" + a.Account.Name
}

// AccountClaims is the content of a ServiceAccount token.
type AccountClaims struct {
	jwt.Claims
	Account Account `json:"kubernetes.io"`
}

// deterministicKey signs according to RFC 6979. The token of a Secret is computed on each read, and
// must not change between reads or voters.
type deterministicKey struct{ *ecdsa.PrivateKey }

func (k deterministicKey) Sign(_ io.Reader, digest []byte, opts crypto.SignerOpts) ([]byte, error) {
	return k.PrivateKey.Sign(nil, digest, opts)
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
	signer, err := jose.NewSigner(jose.SigningKey{Algorithm: jose.ES256, Key: cryptosigner.Opaque(deterministicKey{key})},
		new(jose.SignerOptions).WithHeader("kid", public.KeyID))
	if err != nil {
		return nil, err
	}
	return &AccountIssuer{signer: signer, public: public}, nil
}

// Sign returns a token that is valid from now for ttl. If ttl is 0, it never expires. Without
// audiences, the token is for the cluster's API. Equal arguments yield equal tokens.
func (i *AccountIssuer) Sign(a Account, audiences []string, now time.Time, ttl time.Duration) (string, error) {
	if a.Namespace == "" || a.Account.Name == "" {
		return "", errors.New("a token requires a ServiceAccount")
	}
	if len(audiences) == 0 {
		audiences = []string{AccountIssuerURL}
	}
	claims := AccountClaims{Account: a, Claims: jwt.Claims{
		Issuer: AccountIssuerURL, Subject: a.Username(), Audience: audiences, IssuedAt: jwt.NewNumericDate(now), NotBefore: jwt.NewNumericDate(now),
	}}
	if ttl > 0 {
		claims.Expiry = jwt.NewNumericDate(now.Add(ttl))
	}
	content, err := json.Marshal(claims)
	if err != nil {
		return "", err
	}
	claims.ID = uuid.NewSHA1(uuid.Nil, fmt.Appendf(content, "%d", now.UnixNano())).String()
	return jwt.Signed(i.signer).Claims(claims).Serialize()
}

// IsAccountToken reports whether a bearer token has the form of a ServiceAccount token.
func IsAccountToken(text string) bool {
	return strings.HasPrefix(text, "ey") && strings.Count(text, ".") == 2
}

// Verify checks a token's signature and expiry. The caller must check the audience, and that the
// objects that the token is bound to exist.
func (i *AccountIssuer) Verify(text string, now time.Time) (*AccountClaims, error) {
	claims := new(AccountClaims)
	token, err := jwt.ParseSigned(text, []jose.SignatureAlgorithm{jose.ES256})
	if err != nil || token.Claims(i.public.Key, claims) != nil || claims.Issuer != AccountIssuerURL {
		return nil, errors.New("the token was not issued by this cluster")
	}
	// Earlier releases issued tokens without an ID, and documented that these grant no access.
	if claims.ID == "" {
		return nil, errors.New("the token was issued before the cluster served the Kubernetes API")
	}
	if err := claims.CheckExpiry(now); err != nil {
		return nil, err
	}
	return claims, nil
}

// Deadline returns the time after which the cluster refuses the token, or zero if there is none.
func (c *AccountClaims) Deadline() time.Time {
	if c.Expiry == nil || c.Account.WarnAfter != nil && c.Account.Pod != nil {
		return time.Time{}
	}
	return c.Expiry.Time().Add(jwt.DefaultLeeway)
}

// CheckExpiry returns an error if now is after the deadline.
func (c *AccountClaims) CheckExpiry(now time.Time) error {
	if deadline := c.Deadline(); !deadline.IsZero() && now.After(deadline) {
		return fmt.Errorf("the token expired at %s", c.Expiry.Time().UTC().Format(time.RFC3339))
	}
	return nil
}

// Keys returns the public keys for verifying tokens.
func (i *AccountIssuer) Keys() jose.JSONWebKeySet {
	return jose.JSONWebKeySet{Keys: []jose.JSONWebKey{i.public}}
}

package cluster

import (
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/kind"
)

// internalKind returns the base descriptor of an internal kind with few objects.
func internalKind(name, plural string) kind.Kind {
	return kind.Kind{
		Name: name, APIVersion: kind.Group, Plural: plural, Internal: true, NoLabelIndex: true,
		Restore: kind.RestoreNever, Deletion: kind.DeleteRefused, Writer: kind.RoleNone, Awaits: kind.No, OnDrain: kind.DrainNothing, Without: kind.WithoutParts,
	}
}

// TokenKind describes Tokens.
func TokenKind() *kind.Kind { return kind.New(internalKind("Token", ""), kind.Parts[Token]{}) }

// KeyringKind describes the Keyring.
func KeyringKind() *kind.Kind { return kind.New(internalKind("Keyring", ""), kind.Parts[Keyring]{}) }

// AuthorityKind describes the Authority.
func AuthorityKind() *kind.Kind {
	return kind.New(internalKind("Authority", "authorities"), kind.Parts[Authority]{})
}

// A Token authenticates a joining node or a user. Its name is the token ID. The secret is shown
// once and never stored.
type Token struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata,omitempty"`
	Spec              TokenSpec `json:"spec"`
	// LastUsed is when a client last presented the token, or up to TokenUseInterval earlier.
	LastUsed time.Time `json:"lastUsed,omitzero"`
}

const (
	// TokenUseInterval is its precision.
	TokenUseInterval = time.Hour
)

// TokenSpec defines what a Token grants.
type TokenSpec struct {
	Hash        string       `json:"hash"`              // hash of the secret
	Role        string       `json:"role,omitempty"`    // metrics, view, edit or admin; empty for a join token
	Expires     *metav1.Time `json:"expires,omitempty"` // nil means never
	Uses        int32        `json:"uses,omitempty"`    // maximum number of joins; 0 means unlimited
	Used        int32        `json:"used,omitempty"`    // number of joins so far
	Description string       `json:"description,omitempty"`

	// Namespace, if set, is the only namespace in which the role applies.
	Namespace    string `json:"namespace,omitempty"`
	NamespaceUID string `json:"namespaceUID,omitempty"` // a later namespace of the same name is not covered
}

// A Keyring holds the gossip encryption keys. It is a singleton named KeyringName.
type Keyring struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata,omitempty"`
	Spec              KeyringSpec `json:"spec"`
}

// KeyringSpec lists the keys. The first is used to encrypt, and all are used to decrypt.
type KeyringSpec struct {
	Keys []SealKey `json:"keys"`
}

// A SealKey is a 32-byte encryption key.
type SealKey struct {
	Key     []byte      `json:"key"`
	Created metav1.Time `json:"created,omitzero"`
}

// An Authority is the cluster's certificate authority. It is a singleton named AuthorityName. Its
// private key is sealed with a key that only voters hold.
type Authority struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata,omitempty"`
	Spec              AuthoritySpec `json:"spec"`
}

// AuthoritySpec is a certificate and its sealed private key.
type AuthoritySpec struct {
	Certificate []byte `json:"certificate"` // DER
	SealedKey   []byte `json:"sealedKey"`
}

// Names of the singleton objects.
const (
	KeyringName   = "gossip"
	AuthorityName = "cluster"
)

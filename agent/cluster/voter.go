package cluster

import (
	"context"
	"crypto/rand"
	"errors"

	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// VoterKeys gives access to the keys that only voters hold: the sealing key, and the cluster's CA
// key, which is encrypted with the sealing key. A node receives the sealing key before it becomes a
// voter.
type VoterKeys struct{ cluster *Cluster }

// VoterKeys returns this node's voter keys.
func (c *Cluster) VoterKeys() VoterKeys { return VoterKeys{c} }

var errNoSealingKey = errors.New("this node is not a voter and has no sealing key")

// Accept stores the sealing key sent by a voter.
func (v VoterKeys) Accept(key []byte) error { return v.cluster.id.SetSealingKey(key) }

// Prepare sends the sealing key to a node that is about to become a voter.
func (v VoterKeys) Prepare(ctx context.Context, name string) error {
	_, err := v.cluster.Client(name).Prepare(ctx, &skeinv1.PrepareRequest{SealingKey: v.cluster.id.SealingKey()})
	return err
}

// Authority reads the cluster's CA from the store and unseals its key.
func (v VoterKeys) Authority(context.Context) (*identity.Authority, error) {
	row, ok := v.cluster.raft.Store().Get(state.Key{Kind: object.KindAuthority, Name: object.AuthorityName})
	if !ok {
		return nil, errors.New("not in the Raft log yet")
	}
	obj, err := object.Decode[object.Authority](row)
	if err != nil {
		return nil, err
	}
	key, err := identity.Unseal(v.cluster.id.SealingKey(), obj.Spec.SealedKey, identity.SealAuthority)
	if err != nil {
		return nil, err
	}
	return identity.ParseAuthority(obj.Spec.Certificate, key, rand.Reader)
}

// Seal encrypts a Secret value with the sealing key.
func (v VoterKeys) Seal(secret []byte, purpose string) ([]byte, error) {
	key, err := v.sealingKey()
	if err != nil {
		return nil, err
	}
	return identity.Seal(key, secret, purpose, rand.Reader)
}

// Unseal reverses Seal. It returns identity.ErrUnseal if decryption fails.
func (v VoterKeys) Unseal(sealed []byte, purpose string) ([]byte, error) {
	key, err := v.sealingKey()
	if err != nil {
		return nil, err
	}
	return identity.Unseal(key, sealed, purpose)
}

// Mark returns a keyed hash that identifies a secret to nodes that lack the sealing key.
func (v VoterKeys) Mark(secret []byte, purpose string) ([]byte, error) {
	key, err := v.sealingKey()
	if err != nil {
		return nil, err
	}
	return identity.Mark(key, secret, purpose)
}

func (v VoterKeys) sealingKey() ([]byte, error) {
	key := v.cluster.id.SealingKey()
	if len(key) == 0 {
		return nil, errNoSealingKey
	}
	return key, nil
}

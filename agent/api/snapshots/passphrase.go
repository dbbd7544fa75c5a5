package snapshots

import (
	"crypto/pbkdf2"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/store"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// The Secrets in a snapshot are encrypted either with the cluster's own key, which never leaves the
// cluster, or with a key derived from a passphrase, which works on any cluster.
const (
	snapshotRounds  = 600_000    // PBKDF2 rounds; one guess takes about 100 ms
	maxRounds       = 10_000_000 // maximum accepted in a snapshot being restored
	minPassphrase   = 12         // bytes
	snapshotPurpose = "snapshot"
)

// keySealer seals with a fixed key.
type keySealer struct {
	key    []byte
	random io.Reader
}

func (k keySealer) Seal(secret []byte, purpose string) ([]byte, error) {
	return identity.Seal(k.key, secret, purpose, k.random)
}

func (k keySealer) Unseal(sealed []byte, purpose string) ([]byte, error) {
	return identity.Unseal(k.key, sealed, purpose)
}

func (k keySealer) Mark(secret []byte, purpose string) ([]byte, error) {
	return identity.Mark(k.key, secret, purpose)
}

func (s *Server) passphraseSealer(passphrase string, seal *skeinv1.SnapshotSeal) (object.Sealer, error) {
	key, err := pbkdf2.Key(sha256.New, passphrase, seal.GetSalt(), int(seal.GetRounds()), identity.SealingKeySize)
	if err != nil {
		return nil, fmt.Errorf("derive key from passphrase: %w", err)
	}
	return keySealer{key, s.Cfg.Random}, nil
}

// newSeal returns the seal header and the sealer for a snapshot protected by passphrase.
func (s *Server) newSeal(passphrase string) (*skeinv1.SnapshotSeal, object.Sealer, error) {
	if len(passphrase) < minPassphrase {
		return nil, nil, backend.Errorf(connect.CodeInvalidArgument, backend.ExitUsage, `generate one with "openssl rand -base64 24" and store it separately from the snapshots`,
			"the passphrase has %d characters; at least %d are required", len(passphrase), minPassphrase)
	}
	if s.Cfg.Sealer == nil {
		return nil, nil, store.ErrNoSealer
	}
	seal := &skeinv1.SnapshotSeal{Salt: make([]byte, 16), Rounds: snapshotRounds}
	if _, err := io.ReadFull(s.Cfg.Random, seal.GetSalt()); err != nil {
		return nil, nil, fmt.Errorf("generate salt: %w", err)
	}
	sealer, err := s.passphraseSealer(passphrase, seal)
	if err != nil {
		return nil, nil, err
	}
	seal.Key, err = s.Cfg.Sealer.Seal(sealer.(keySealer).key, snapshotPurpose)
	return seal, sealer, err
}

// sealerFor returns the sealer that decrypts the Secrets of a snapshot.
func (s *Server) sealerFor(seal *skeinv1.SnapshotSeal, passphrase string) (object.Sealer, error) {
	switch {
	case s.Cfg.Sealer == nil:
		return nil, store.ErrNoSealer
	case seal == nil:
		return s.Cfg.Sealer, nil
	case seal.GetRounds() < 1 || seal.GetRounds() > maxRounds:
		return nil, backend.BadRequest("the snapshot specifies an invalid number of key derivation rounds (%d); nothing was changed", seal.GetRounds())
	case passphrase != "":
		return s.passphraseSealer(passphrase, seal)
	}
	key, err := s.Cfg.Sealer.Unseal(seal.GetKey(), snapshotPurpose)
	if errors.Is(err, identity.ErrUnseal) {
		return nil, backend.Errorf(connect.CodeInvalidArgument, backend.ExitUsage, "provide the passphrase with --passphrase-file FILE",
			"this snapshot is from another cluster, so its passphrase is required to decrypt its "+
				"Secrets; nothing was changed")
	}
	return keySealer{key, s.Cfg.Random}, err
}

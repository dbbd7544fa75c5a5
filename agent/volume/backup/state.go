package backup

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"filippo.io/age"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
)

// packSecrets are the secrets of one volume's backups to its bucket. The claim's user controls that
// bucket and its keys, so they are random, and unrelated to the secret of cluster backups. They are
// stored only on this node. No restore needs them: without them, the next backup stores all data again.
type packSecrets struct {
	Secret []byte `json:"secret"` // see clusterbackup.Incremental
	// Identity protects the backups that have no key. It is stored beside each of them.
	Identity string `json:"identity"`
}

const (
	secretsExt = ".secrets"
	secretSize = 32 // bytes
)

// packSecrets returns the secrets of a volume. It replaces them if renew is set, or if they are
// missing or invalid. The caller holds the volume's lock.
func (b *Backups) packSecrets(volume string, renew bool) (*packSecrets, error) {
	path := filepath.Join(b.cfg.Dir, volume+secretsExt)
	data, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}

	var stored packSecrets
	valid := json.Unmarshal(data, &stored) == nil && len(stored.Secret) == secretSize
	if valid && !renew {
		return &stored, nil
	}

	identity, err := age.GenerateX25519Identity()
	if err != nil {
		return nil, err
	}
	secrets := &packSecrets{Secret: make([]byte, secretSize), Identity: identity.String()}
	_, _ = rand.Read(secrets.Secret) // never fails

	if err := os.MkdirAll(b.cfg.Dir, 0o700); err != nil {
		return nil, err
	}
	err = atomicfile.Replace(path, atomicfile.Synced, func(w io.Writer) error { return json.NewEncoder(w).Encode(secrets) })
	if err != nil {
		return nil, fmt.Errorf("store the secrets of the backups: %w", err)
	}
	return secrets, nil
}

// removeChainState removes the files with which releases up to 0.7.0 continued a volume's chain.
func (b *Backups) removeChainState(volume string) {
	for _, path := range []string{filepath.Join(b.cfg.Dir, volume+".index"), b.cacheFile(volume, "chain")} {
		_ = os.Remove(path) // Forget removes what remains
	}
}

// Forget removes the secrets and caches of volumes that are no longer on this node.
func (b *Backups) Forget(exists func(volume string) bool) error {
	entries, listErr := os.ReadDir(b.cfg.Dir)
	if errors.Is(listErr, fs.ErrNotExist) {
		return nil
	}

	errs := []error{listErr}
	for _, entry := range entries {
		name := entry.Name()
		volume := strings.TrimSuffix(name, filepath.Ext(name))
		if exists(volume) {
			continue
		}

		if err := os.Remove(filepath.Join(b.cfg.Dir, name)); err != nil {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

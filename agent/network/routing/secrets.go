package routing

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"time"

	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/internal/storage/atomicfile"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/router"
)

// errStale rejects an update from a voter that has missed commits, because applying it could
// restore a deleted Secret.
var errStale = errors.New("the voter's Secrets are older than this node's")

// followSecrets keeps the Secrets up to date until ctx is done.
func (r *Routing) followSecrets(ctx context.Context) {
	var parts []*skeinv1.RouterSecretsResponse
	r.cfg.FollowSecrets(ctx, func(part *skeinv1.RouterSecretsResponse) error {
		if part.GetReset_() {
			parts = nil // the previous stream may have ended partway through an update
		}

		parts = append(parts, part)
		if part.GetMore() {
			return nil
		}
		update := parts
		parts = nil
		return r.updateSecrets(update)
	})
}

// updateSecrets applies the parts of one update.
func (r *Routing) updateSecrets(parts []*skeinv1.RouterSecretsResponse) error {
	last := parts[len(parts)-1]
	at := router.Version{StoreID: last.GetStoreId(), Index: last.GetIndex()}
	r.mu.Lock()
	defer r.mu.Unlock()
	if at.StoreID == r.secretsAt.StoreID && at.Index < r.secretsAt.Index {
		return errStale
	}
	changes := map[string]map[string][]byte{}
	if parts[0].GetReset_() {
		for name := range r.table.secrets {
			changes[name] = nil
		}
	}
	for _, part := range parts {
		for _, name := range part.GetDeletes() {
			changes[name] = nil
		}
		for _, s := range part.GetPuts() {
			changes[s.GetName()] = s.GetData()
			if s.GetData() == nil {
				changes[s.GetName()] = map[string][]byte{}
			}
		}
	}
	for name, data := range changes {
		r.table.setSecret(name, data)
	}
	r.secretsAt = at
	r.secretsSynced = true
	r.wake.Notify()
	return nil
}

// sealPurpose binds the ciphertext to this file.
const sealPurpose = "router secrets"

// saveInterval is the minimum time between writes of the file.
const saveInterval = time.Second

// savedSecrets is the plaintext of Config.SecretsFile. The file lets a node serve after a restart
// even if there is no leader.
type savedSecrets struct {
	Version router.Version               `json:"version"`
	Secrets map[string]map[string][]byte `json:"secrets"`
	Serving map[string]certificate       `json:"serving"`
}

// load restores the Secrets from the file, if there is one.
func (r *Routing) load() error {
	sealed, err := os.ReadFile(r.cfg.SecretsFile)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	plain, err := identity.Unseal(r.cfg.Key, sealed, sealPurpose)
	if err != nil {
		return err
	}
	var saved savedSecrets
	if err := json.Unmarshal(plain, &saved); err != nil {
		return fmt.Errorf("decode: %w", err)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.secretsAt = saved.Version
	for name, data := range saved.Secrets {
		r.table.setSecret(name, data)
	}
	for name, c := range saved.Serving {
		r.table.serve(name, c)
		r.table.touch(name) // its Site may have been deleted
	}
	r.table.unsaved = false
	return nil
}

// saveLoop writes the file in the background after changes, so that a slow disk does not delay the
// router. It writes pending changes before it returns.
func (r *Routing) saveLoop(ctx context.Context) {
	failed := false
	for ctx.Err() == nil {
		select {
		case <-ctx.Done():
		case <-r.unsaved:
		}
		err := r.save()
		if err != nil && !failed {
			r.log.Warn("failed to save the router's Secrets", "path", r.cfg.SecretsFile, "err", err)
		}

		failed = err != nil
		if failed {
			r.unsaved.Notify()
		}
		select {
		case <-ctx.Done():
			_ = r.save() // on error, the next agent gets the Secrets from a voter
		case <-time.After(saveInterval):
		}
	}
}

// save writes the file if it is out of date, or deletes it if there is nothing to keep.
func (r *Routing) save() error {
	r.mu.Lock()
	if !r.table.unsaved {
		r.mu.Unlock()
		return nil
	}
	saved := savedSecrets{Version: r.secretsAt, Secrets: map[string]map[string][]byte{}, Serving: maps.Clone(r.table.serving)}
	for name, s := range r.table.secrets {
		saved.Secrets[name] = s.data
	}
	r.table.unsaved = false
	r.mu.Unlock()

	err := r.cfg.Write(func() error { return r.write(saved) })
	if err != nil {
		r.mu.Lock()
		r.table.unsaved = true
		r.mu.Unlock()
	}
	return err
}

func (r *Routing) write(saved savedSecrets) error {
	if len(saved.Secrets)+len(saved.Serving) == 0 {
		return RemoveSecrets(r.cfg.SecretsFile)
	}
	plain, err := json.Marshal(saved)
	if err != nil {
		return err
	}
	sealed, err := identity.Seal(r.cfg.Key, plain, sealPurpose, rand.Reader)
	if err != nil {
		return err
	}
	return atomicfile.Write(r.cfg.SecretsFile, sealed)
}

// RemoveSecrets deletes a Config.SecretsFile, if it exists.
func RemoveSecrets(path string) error {
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
